//! Takes back the last upgrade of all machines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use serde::Deserialize as _;

use super::engine::{Failure, Report};
use super::fleet::{Fleet, Preview};
use super::last_upgrade::{LastUpgrade, Snapshot};
use super::lock::Lock;
use super::machine::Machine;
use super::plan::Goal;
use super::upgrade;
use crate::kubernetes::Kubernetes;
use crate::kubernetes::objects::Object;
use crate::node::CONNECT_TIMEOUT;
use crate::recovery::{Recovery, snapshot};

/// The kinds that operators would miss.
const COLLECTIONS: [&str; 9] = [
    "/api/v1/namespaces",
    "/api/v1/persistentvolumeclaims",
    "/api/v1/secrets",
    "/api/v1/configmaps",
    "/api/v1/services",
    "/apis/apps/v1/deployments",
    "/apis/apps/v1/statefulsets",
    "/apis/apps/v1/daemonsets",
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
];

#[derive(Debug)]
pub struct Rollback<'a> {
    fleet: &'a Fleet,
    api: &'a Kubernetes,
    last: LastUpgrade,
    names: BTreeSet<String>,
    /// The snapshot to restore afterwards, and its time.
    pub restore: Option<(PathBuf, Timestamp)>,
}

impl<'a> Rollback<'a> {
    /// `file` replaces the snapshot in the cluster's `directory`.
    pub async fn plan(fleet: &'a Fleet, directory: &Path, file: Option<&Path>) -> Result<Self> {
        let api = fleet
            .api
            .as_ref()
            .context("it needs the Kubernetes API: roll single machines back with --node")?;
        let last = LastUpgrade::read(api).await?;
        ensure!(
            !last.versions.is_empty(),
            "the cluster has no record of an upgrade with --all: roll single machines back with --node"
        );
        ensure!(
            !last.raises_etcd,
            "the last upgrade has brought a new minor version of etcd, which cannot go back"
        );
        ensure!(
            last.raises_kubernetes == last.snapshot.is_some(),
            "the last upgrade has brought a new minor version of Kubernetes, and has no snapshot: see docs/upgrades.md"
        );
        let restore = last.snapshot.as_ref().map(|taken| {
            let name = Snapshot::name(taken.time);
            let path = file.map_or_else(|| directory.join(snapshot::DIRECTORY).join(&name), Path::to_owned);
            let hint = || format!("{} has saved {name}: name it with --snapshot", taken.operator);
            let is_it = snapshot::fingerprint(&path).with_context(hint)? == taken.fingerprint;
            ensure!(is_it, "{} is another snapshot. {}", path.display(), hint());
            Ok((path, taken.time))
        });
        let restore = restore.transpose()?;
        ensure!(restore.is_some() || file.is_none(), "this rollback needs no snapshot, and loses nothing");
        let names = upgraded(&fleet.observe(None).await?, &last);
        Ok(Self { fleet, api, last, names, restore })
    }

    pub async fn preview(&self) -> Result<Preview> {
        self.fleet.preview(&Goal::Once(self.names.clone(), 1)).await
    }

    /// The names of the objects that a restore deletes, by their kind.
    pub async fn newer_objects(&self) -> Result<BTreeMap<&'static str, Vec<String>>> {
        let mut found = BTreeMap::<_, Vec<String>>::new();
        let Some((_, taken)) = self.restore else { return Ok(found) };
        for collection in COLLECTIONS {
            let note = |object: serde_json::Value| {
                let Object { metadata } = Object::deserialize(object).unwrap_or_default();
                if metadata.creation_timestamp > Some(taken) {
                    let name = format!("{}/{}", metadata.namespace, metadata.name);
                    let kind = collection.rsplit('/').next().unwrap_or_default();
                    found.entry(kind).or_default().push(name.trim_start_matches('/').to_owned());
                }
            };
            self.api.for_each(collection, "", note).await?;
        }
        Ok(found)
    }

    /// Workers go first, because kubelets must not be newer than API servers. `report` has the version of each machine.
    pub async fn run(&self, report: &mut Report<String>) -> Result<()> {
        let Self { fleet, api, .. } = *self;
        let unchanged = async || {
            let is_same = LastUpgrade::read(api).await? == self.last;
            ensure!(is_same, "another upgrade has begun meanwhile: run the command again");
            anyhow::Ok(())
        };
        let change = async |machine: &crate::node::Machine| {
            let outcome = upgrade::roll_back(fleet, machine).await;
            outcome.with_context(|| format!("rolling back {}", machine.name)).map_err(Failure::Stop)
        };
        fleet.roll_out_after(unchanged(), &Goal::Once(self.names.clone(), 1), change, report).await?;
        let Some(((path, _), taken)) = self.restore.as_ref().zip(self.last.snapshot.as_ref()) else {
            return self.check_machines(report).await;
        };
        let restore = async |lock: &Lock, _: &[String]| {
            unchanged().await?;
            self.check_machines(report).await?;
            let recovery = Recovery::new(fleet, CONNECT_TIMEOUT);
            recovery.restore(&recovery.check(crate::recovery::Backup::read(path)?, None).await?).await?;
            lock.take_back(&taken.operator).await
        };
        Lock::hold(api, fleet.operator.clone(), &fleet.progress, restore).await
    }

    async fn check_machines(&self, report: &Report<String>) -> Result<()> {
        let machines = self.fleet.observe(None).await?;
        let mut problems: Vec<String> = report.failed.iter().map(|(_, error)| format!("{error:#}")).collect();
        problems
            .extend(upgraded(&machines, &self.last).iter().map(|name| format!("{name} has the new version")));
        let unhealthy =
            |it: &Machine| Some(format!("{} is not healthy ({})", it.name, it.system.as_ref().err()?));
        problems.extend(machines.iter().filter_map(unhealthy));
        ensure!(
            problems.is_empty(),
            "the rollback is not finished; run it again later:\n  {}",
            problems.join("\n  ")
        );
        Ok(())
    }
}

fn upgraded(machines: &[Machine], last: &LastUpgrade) -> BTreeSet<String> {
    let is_new =
        |it: &&Machine| it.system.as_ref().is_ok_and(|system| last.versions.contains(&system.version));
    machines.iter().filter(is_new).map(|machine| machine.name.clone()).collect()
}
