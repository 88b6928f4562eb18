//! Tells disks once a week which blocks are free.

use std::fs::File;
use std::io;
use std::path::Path;

use jiff::Timestamp;
use node_common::files::{self, FileError};
use node_common::{disks, paths};
use node_sys::block;

use crate::storage;

/// Has a line for each file system: the last week, and the mount point.
const STAMPS: &str = "/var/lib/slipway-trimmed";
const WEEK: i64 = 7 * 24 * 3600;

pub(super) fn if_due() -> Result<(), FileError> {
    // The pki agent starts after the clock is set.
    if !Path::new(paths::API).join("tls.crt").exists() {
        return Ok(());
    }
    let now = week(Timestamp::now(), &files::read_text(Path::new(paths::MACHINE_ID), 64)?);
    let stamps = files::read_text(Path::new(STAMPS), 1024).ok();
    let done = storage::mount_points().filter_map(|path| {
        let stamp = format!("{now} {path}\n");
        // A first boot has enough to do.
        (stamps.as_ref().is_none_or(|stamps| stamps.contains(&stamp)) || trim(path)).then_some(stamp)
    });
    files::replace(Path::new(STAMPS), String::from_iter(done).as_bytes(), 0o600).map(drop)
}

/// Returns whether the file system needs no further attempt.
fn trim(path: &str) -> bool {
    if !matches!(disks::below(Path::new(path)), Ok(Some(_))) {
        return false;
    }
    match File::open(path).and_then(|root| block::trim(&root)) {
        Ok(bytes) => tracing::info!(bytes, "trimmed {path}"),
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
        Err(error) => {
            tracing::warn!(%error, "trimming {path}");
            return false;
        }
    }
    true
}

/// Each machine's week begins at another time, because trimming can stall a member of etcd.
fn week(now: Timestamp, machine_id: &str) -> i64 {
    let offset = machine_id.get(..8).and_then(|digits| i64::from_str_radix(digits, 16).ok());
    now.as_second().saturating_add(offset.unwrap_or_default()) / WEEK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_machines_trim_weekly_at_different_hours() {
        let hours = |id| {
            let at = |hour: i64| week(Timestamp::from_second(hour * 3600).unwrap(), id);
            Vec::from_iter((0..336).filter(|hour| at(*hour) != at(hour + 1)))
        };
        assert_eq!([hours("00000000"), hours("00015180")], [[167, 335], [143, 311]]);
    }
}
