//! Snapshots on this machine's disk. Their names are the times when they were taken.

use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use node_api::reply::EtcdSnapshot;
use node_common::files::{self, FileError};
use node_common::paths;

use super::control::{ControlError, Etcdctl};

const KEPT: usize = 4;
/// For the first snapshot of a machine: booting is more urgent.
const FIRST_AFTER: Duration = Duration::from_mins(10);

/// Held while a snapshot is written.
static TAKING: Mutex<()> = Mutex::new(());

#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotError {
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    File(#[from] FileError),
}

pub(super) fn path(name: &str) -> PathBuf {
    PathBuf::from(paths::ETCD_SNAPSHOTS).join(name)
}

/// Latest first.
pub(super) fn list() -> Vec<EtcdSnapshot> {
    let entries = fs::read_dir(paths::ETCD_SNAPSHOTS).into_iter().flatten().flatten();
    let mut snapshots: Vec<EtcdSnapshot> = entries
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            name.parse::<Timestamp>().ok()?;
            Some(EtcdSnapshot { bytes: entry.metadata().ok()?.len(), name })
        })
        .collect();
    snapshots.sort_by(|one, other| other.name.cmp(&one.name));
    snapshots
}

/// Takes a snapshot and removes old ones.
pub(super) fn take() -> Result<EtcdSnapshot, SnapshotError> {
    let _only = TAKING.lock().unwrap_or_else(PoisonError::into_inner);
    // Whole seconds give names of the same length.
    let now = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default();
    let (name, part) = (now.to_string(), path("new"));
    Etcdctl::local().run(&["snapshot", "save", &part.display().to_string(), "--command-timeout=10m"])?;
    let to = path(&name);
    fs::rename(&part, &to).map_err(|source| FileError::new("writing", &to, source))?;
    let snapshots = list();
    for old in snapshots.iter().skip(KEPT) {
        files::remove(&path(&old.name))?;
    }
    let bytes = snapshots.first().map_or(0, |snapshot| snapshot.bytes);
    Ok(EtcdSnapshot { name, bytes })
}

pub(super) fn is_due(latest: Option<&str>, now: Timestamp, uptime: Duration, every: Duration) -> bool {
    match latest.and_then(|name| name.parse::<Timestamp>().ok()) {
        Some(latest) => now.duration_since(latest).unsigned_abs() >= every,
        None => uptime >= FIRST_AFTER,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_are_taken_in_intervals_that_outlast_reboots() {
        let now: Timestamp = "2026-12-01T12:00:00Z".parse().unwrap();
        let (boot, hour, six) = (Duration::ZERO, Duration::from_hours(1), Duration::from_hours(6));
        assert!(!is_due(Some("2026-12-01T06:00:01Z"), now, hour, six));
        assert!(is_due(Some("2026-12-01T06:00:00Z"), now, boot, six));
        assert!(is_due(None, now, hour, six) && !is_due(None, now, boot, six));
    }
}
