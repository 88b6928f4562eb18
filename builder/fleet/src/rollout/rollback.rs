//! Takes back the last upgrade of all machines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use kube::objects::Object;
use machine_config::Part;
use node_api::Verb;
use node_api::reply::Upgrade;
use serde::Deserialize as _;

use super::engine::{Failure, Report};
use super::fleet::{Fleet, Guard, Preview};
use super::last_upgrade::{LastUpgrade, Snapshot};
use super::lock::Lock;
use super::plan::Goal;
use super::{failed, upgrade};
use crate::node::{ApiRequest, Machine, fan_out};
use crate::recovery::{Backup, Checked, Recovery, keys_in, snapshot};
use crate::wait;

const HEALTHY_WITHIN: Duration = Duration::from_mins(5);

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
    /// With its client of the API, which may answer only after the rollback.
    whole: &'a Fleet,
    /// Without an API that does not answer.
    fleet: Fleet,
    directory: PathBuf,
    last: LastUpgrade,
    /// The machines with a version of that upgrade, whether or not they are healthy.
    names: BTreeSet<String>,
    /// No machine is drained, or waited for until it is healthy.
    is_forced: bool,
    /// The snapshot to restore afterwards, and its time.
    pub restore: Option<(Checked, Timestamp)>,
}

impl<'a> Rollback<'a> {
    /// Checks all that could stop the rollback halfway. `file` replaces the snapshot in the cluster's `directory`.
    pub async fn plan(whole: &'a Fleet, directory: &Path, file: Option<&Path>, guard: Guard) -> Result<Self> {
        whole.check_permission(Verb::UpgradeRollback)?;
        ensure!(
            whole.api.is_some(),
            "it needs a kubeconfig for the Kubernetes API: roll single machines back with --node"
        );
        let mut fleet = whole.clone();
        fleet.require_api(guard).await?;
        let last = record(&fleet, directory).await?;
        ensure!(
            !last.versions.is_empty(),
            "there is no record of an upgrade with --all. Without the API, only the directory that made the upgrade has \
             one. Roll single machines back with --node"
        );
        ensure!(
            !last.raises_etcd,
            "the last upgrade has brought a new minor version of etcd, which cannot go back"
        );
        ensure!(
            last.raises_kubernetes == last.snapshot.is_some(),
            "the last upgrade has brought a new minor version of Kubernetes, and has no snapshot: see docs/operate/upgrades.md"
        );
        ensure!(
            last.snapshot.is_some() || file.is_none(),
            "this rollback needs no snapshot, and loses nothing"
        );
        let mut restore = None;
        if let Some(taken) = &last.snapshot {
            let name = Snapshot::name(taken.time);
            let path = file.map_or_else(|| directory.join(snapshot::DIRECTORY).join(&name), Path::to_owned);
            let hint = || format!("{} has saved {name}: name it with --snapshot", taken.operator);
            let is_it = snapshot::fingerprint(&path).with_context(hint)? == taken.fingerprint;
            ensure!(is_it, "{} is another snapshot. {}", path.display(), hint());
            let recovery = Recovery::new(whole);
            restore =
                Some((recovery.check(Backup::read(&path)?, keys_in(directory).as_ref()).await?, taken.time));
        }
        let names = select(&fleet, &last).await?;
        let is_forced = guard == Guard::Off || fleet.api.is_none();
        Ok(Self { whole, fleet, directory: directory.to_owned(), last, names, is_forced, restore })
    }

    pub async fn preview(&self) -> Result<Preview> {
        if self.is_forced {
            let steps = self.workers_first().iter().map(|machine| vec![machine.name.clone()]).collect();
            return Ok(Preview { steps, left_out: Vec::new() });
        }
        self.fleet.preview(&Goal::Once(self.names.clone(), 1)).await
    }

    fn workers_first(&self) -> Vec<&Machine> {
        let mut machines =
            Vec::from_iter(self.fleet.target.machines.iter().filter(|it| self.names.contains(&it.name)));
        machines.sort_by_key(|it| {
            [Part::ControlPlane, Part::Etcd, Part::Lb].map(|part| self.fleet.has_part(it, part))
        });
        machines
    }

    /// The names of the objects that a restore deletes, by their kind.
    pub async fn newer_objects(&self) -> Result<BTreeMap<&'static str, Vec<String>>> {
        let mut found = BTreeMap::<_, Vec<String>>::new();
        let (&Some((_, taken)), Some(api)) = (&self.restore, &self.fleet.api) else { return Ok(found) };
        for collection in COLLECTIONS {
            let note = |object: serde_json::Value| {
                let Object { metadata } = Object::deserialize(object).unwrap_or_default();
                if metadata.creation_timestamp > Some(taken) {
                    let name = format!("{}/{}", metadata.namespace, metadata.name);
                    let kind = collection.rsplit('/').next().unwrap_or_default();
                    found.entry(kind).or_default().push(name.trim_start_matches('/').to_owned());
                }
            };
            api.for_each(collection, "", note).await?;
        }
        Ok(found)
    }

    /// Workers go first, because kubelets must not be newer than API servers. `report` has the version of each machine.
    pub async fn run(&self, report: &mut Report<String>) -> Result<()> {
        let rolled = self.roll_back(report).await;
        let problems = report.failed.iter().map(|(_, error)| format!("{error:#}"));
        let problems = problems.chain(report.postponed.iter().map(ToString::to_string));
        let problems = Vec::from_iter(problems.chain(rolled.err().map(|error| format!("{error:#}"))));
        ensure!(
            problems.is_empty(),
            "the rollback is not finished. Run it again; with --force, it neither drains machines nor waits for their health:\n  {}",
            problems.join("\n  ")
        );
        if let Some(((checked, _), taken)) = self.restore.as_ref().zip(self.last.snapshot.as_ref()) {
            self.check_versions(&[Part::ControlPlane]).await?;
            match self.fleet.api.as_ref().filter(|_| !self.is_forced) {
                Some(api) => {
                    let locked = async |lock: &Lock, _: &[String]| {
                        self.check_unchanged().await?;
                        self.restore(checked).await?;
                        lock.take_back(&taken.operator).await
                    };
                    Lock::hold(api, self.fleet.operator.clone(), &self.fleet.progress, locked).await?;
                }
                None => self.restore(checked).await?,
            }
        }
        self.finish().await
    }

    async fn roll_back(&self, report: &mut Report<String>) -> Result<()> {
        let fleet = &self.fleet;
        let change = async |machine: &Machine| {
            let outcome = match self.is_forced {
                true => upgrade::force_back(fleet, machine).await,
                false => upgrade::roll_back(fleet, machine).await,
            };
            outcome.with_context(|| format!("rolling back {}", machine.name))
        };
        if !self.is_forced {
            let (goal, change) = (Goal::Once(self.names.clone(), 1), async |it: &Machine| {
                change(it).await.map_err(Failure::Stop)
            });
            return fleet.roll_out_after(self.check_unchanged(), &goal, change, report).await;
        }
        fleet.check_lock().await?;
        for machine in self.workers_first() {
            report.done.push((machine.name.clone(), change(machine).await?));
        }
        Ok(())
    }

    /// Unhealthy machines do not hold it up: the older API servers must not stay on the newer data.
    async fn restore(&self, checked: &Checked) -> Result<()> {
        let note = |record: LastUpgrade| {
            record.write_copy(&self.directory).unwrap_or_else(|error| tracing::warn!("{error:#}"))
        };
        note(LastUpgrade { is_restoring: true, ..self.last.clone() });
        Recovery::new(self.whole).restore(checked).await?;
        note(self.last.restored());
        Ok(())
    }

    async fn finish(&self) -> Result<()> {
        let upgrades = self.check_versions(&[Part::Etcd, Part::ControlPlane, Part::Lb, Part::Worker]).await?;
        wait::until(HEALTHY_WITHIN, async || {
            for machine in self.whole.observe(None).await? {
                if let Err(why) = machine.system {
                    bail!("all machines have gone back, but {} is not healthy ({why})", machine.name);
                }
            }
            Ok(())
        })
        .await?;
        // The API was away, or the snapshot has replaced its list of failed versions.
        for upgrade in
            BTreeMap::from_iter(upgrades.iter().map(|it| (it.update.as_ref().map(|it| &it.version), it)))
                .values()
        {
            failed::remember(self.whole, upgrade).await;
        }
        self.whole.uncordon_left().await
    }

    async fn check_unchanged(&self) -> Result<()> {
        let is_same = record(&self.fleet, &self.directory).await? == self.last;
        ensure!(is_same, "another upgrade has begun meanwhile: run the command again");
        Ok(())
    }

    /// Fails unless all machines with these parts are seen without the new version.
    async fn check_versions(&self, parts: &[Part]) -> Result<Vec<Upgrade>> {
        let replies =
            fan_out::send(&self.fleet.with_parts(parts), &ApiRequest::new(Verb::Upgrade)).all().await;
        let check = |(Machine { name, .. }, reply): fan_out::Reply<Upgrade>| {
            let upgrade = reply.with_context(|| format!("asking {name} for its version"))?;
            ensure!(!self.last.versions.contains(&upgrade.version), "{name} has the new version");
            Ok(upgrade)
        };
        replies
            .into_iter()
            .map(check)
            .collect::<Result<_>>()
            .context("the rollback is not finished; run it again later")
    }
}

async fn record(fleet: &Fleet, directory: &Path) -> Result<LastUpgrade> {
    let copy = LastUpgrade::read_copy(directory)?;
    let Some(api) = &fleet.api else { return Ok(copy) };
    let last = LastUpgrade::read(api).await?;
    Ok(if copy.is_restoring && copy.versions == last.versions { copy } else { last })
}

/// The machines that go back. Fails if one could not, and so would leave the cluster with mixed versions.
async fn select(fleet: &Fleet, last: &LastUpgrade) -> Result<BTreeSet<String>> {
    let replies = fan_out::send::<Upgrade>(&fleet.target, &ApiRequest::new(Verb::Upgrade)).all().await;
    let (mut upgraded, mut problems, mut is_known) = (Vec::new(), Vec::new(), fleet.api.is_some());
    for (machine, reply) in replies {
        match reply {
            Ok(now) if last.versions.contains(&now.version) => upgraded.push(machine),
            Ok(now) => is_known |= now.update.is_some_and(|update| last.versions.contains(&update.version)),
            Err(error) if last.raises_kubernetes && fleet.has_part(&machine, Part::ControlPlane) => {
                problems.push(format!("{} may have the new API server: {error:#}", machine.name));
            }
            Err(error) => fleet.progress.note(&format!("{} has to go back later: {error:#}", machine.name)),
        }
    }
    ensure!(
        is_known || !upgraded.is_empty(),
        "the last upgrade was made from another copy of the directory: roll back from there"
    );
    let check = async |machine: &Machine| {
        upgrade::check_rollback(fleet, machine)
            .await
            .err()
            .map(|error| format!("{}: {error:#}", machine.name))
    };
    let checks = stream::iter(&upgraded).map(check).buffered(fan_out::CONNECTIONS_MAX);
    problems.extend(checks.collect::<Vec<_>>().await.into_iter().flatten());
    ensure!(
        problems.is_empty(),
        "nothing was changed, because these machines cannot go back. Repair or remove them, or switch such workers off:\n  {}",
        problems.join("\n  ")
    );
    Ok(upgraded.into_iter().map(|machine| machine.name).collect())
}
