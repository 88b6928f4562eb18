//! What the last upgrade of all machines has changed. It is in the lock's Lease, so that any operator can take it back.
//! The cluster's directory has a copy, for an upgrade that breaks the API.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use cluster::private_file::{self, Readers};
use jiff::Timestamp;
use kube::objects::Lease;
use machine_config::Part;
use semver::Version;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::lock;
use super::machine::{Machine, System};
use super::systems::{self, Systems};
use crate::kubernetes::Kubernetes;
use crate::recovery::snapshot;

const ANNOTATION: &str = "slipway-last-upgrade";
/// Beside the snapshots.
const COPY: &str = "last-upgrade.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct LastUpgrade {
    /// The new version of each role that has changed.
    pub versions: BTreeSet<String>,
    /// If Kubernetes has got a new minor version.
    pub snapshot: Option<Snapshot>,
    /// Also if it had begun without a record, and so has no snapshot.
    pub raises_kubernetes: bool,
    pub raises_etcd: bool,
    /// Only in the copy: a rollback has begun to restore the snapshot, which replaces the Lease.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_restoring: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub time: Timestamp,
    /// Has the file, and holds the lock in it.
    pub operator: String,
    pub fingerprint: String,
}

impl Snapshot {
    pub fn name(time: Timestamp) -> String {
        snapshot::name_before("upgrade", time)
    }
}

impl LastUpgrade {
    pub(super) async fn read(api: &Kubernetes) -> Result<Self> {
        let lease: Lease = api.read(lock::PATH).await?;
        let text = lease.metadata.annotations.get(ANNOTATION).map_or("{}", String::as_str);
        serde_json::from_str(text)
            .with_context(|| format!("reading the annotation {ANNOTATION} of {}", lock::PATH))
    }

    pub(super) async fn write(&self, api: &Kubernetes) -> Result<()> {
        let patch = json!({ "metadata": { "annotations": { ANNOTATION: serde_json::to_string(self)? } } });
        api.merge(lock::PATH, &patch).await.map(drop).context("recording the upgrade")
    }

    pub(super) fn read_copy(cluster: &Path) -> Result<Self> {
        let path = cluster.join(snapshot::DIRECTORY).join(COPY);
        let reading = || format!("reading {}", path.display());
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            bytes => serde_json::from_slice(&bytes.with_context(reading)?).with_context(reading),
        }
    }

    pub(super) fn write_copy(&self, cluster: &Path) -> Result<()> {
        private_file::write(
            &snapshot::make_directory(cluster)?.join(COPY),
            &serde_json::to_vec(self)?,
            Readers::Owner,
        )
    }

    /// The record with which a repeated rollback has nothing to restore.
    pub(super) fn restored(&self) -> Self {
        Self { snapshot: None, raises_kubernetes: false, is_restoring: false, ..self.clone() }
    }

    /// The record for an upgrade that begins or continues, and whether it needs a new snapshot. Pure.
    pub(super) fn next(mut self, machines: &[Machine], systems: &Systems) -> (Self, bool) {
        let pending = machines.iter().filter(|machine| systems::is_pending(machine, systems));
        let changes: Vec<(&Machine, &System, &System)> =
            pending.filter_map(|it| Some((it, it.system.as_ref().ok()?, systems.get(&it.image)?))).collect();
        if changes.is_empty() {
            return (self, false);
        }
        if changes.iter().all(|(.., to)| !self.versions.contains(&to.version)) {
            self = Self::default();
        }
        self.versions.extend(changes.iter().map(|(.., to)| to.version.clone()));
        self.raises_etcd |= changes.iter().any(|(_, from, to)| is_raised(&from.etcd, &to.etcd));
        let is_plane = |machine: &Machine| machine.parts.contains(&Part::ControlPlane);
        let raised = changes
            .iter()
            .filter(|(it, from, to)| is_plane(it) && is_raised(&from.kubernetes, &to.kubernetes));
        self.raises_kubernetes |= raised.clone().next().is_some();
        // Once an API server has the new version, the data is no longer that of the old one.
        let is_first = raised.count() == machines.iter().filter(|machine| is_plane(machine)).count();
        (self, is_first)
    }
}

fn is_raised(from: &Option<Version>, to: &Option<Version>) -> bool {
    from.as_ref().zip(to.as_ref()).is_some_and(|(from, to)| (to.major, to.minor) > (from.major, from.minor))
}

#[cfg(test)]
mod tests {
    use super::super::systems::tests::{machine, system};
    use super::*;

    #[test]
    fn a_continued_upgrade_keeps_its_record_and_a_new_one_replaces_it() {
        let cluster = |first: System| {
            let other = |name, part| machine(name, &[part], system(1, "1.36.8", ""));
            [
                machine("cp1", &[Part::ControlPlane], first),
                other("cp2", Part::ControlPlane),
                other("w1", Part::Worker),
            ]
        };
        let to = |plane: System, worker| Systems::from([("cp".to_owned(), plane), ("w".to_owned(), worker)]);
        let (old, new) = (system(1, "1.36.8", ""), system(3, "1.37.3", ""));
        let (emulating, needs_snapshot) =
            LastUpgrade::default().next(&cluster(old.clone()), &to(system(2, "1.36.8", ""), old.clone()));
        assert_eq!(
            (Vec::from_iter(&emulating.versions), needs_snapshot),
            (vec![&"0.1.0+2".to_owned()], false)
        );
        let minor = to(new.clone(), system(4, "1.37.3", ""));
        let (mut begun, needs_snapshot) = emulating.next(&cluster(old), &minor);
        assert_eq!((begun.versions.len(), needs_snapshot), (2, true));
        begun.snapshot = Some(Snapshot {
            time: Timestamp::UNIX_EPOCH,
            operator: "ann".to_owned(),
            fingerprint: String::new(),
        });
        assert_eq!(begun.clone().next(&cluster(new), &minor), (begun, false));
    }
}
