//! Tells disks once a week which blocks are free.

use std::fs::File;
use std::io;
use std::path::Path;

use node_common::disks;
use node_common::files::{self, FileError};
use node_sys::block;

/// Has a line for each file system: the last week, and the mount point.
const STAMPS: &str = "/var/lib/slipway-trimmed";
const WEEK: i64 = 7 * 24 * 3600;

pub(super) fn if_due() -> Result<(), FileError> {
    let Some(now) = super::period(WEEK)? else { return Ok(()) };
    let stamps = files::read_text(Path::new(STAMPS), 1024).ok();
    let done = crate::mount_points().filter_map(|path| {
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
