//! Makes a member that has lost its quorum the only one, with all its data.

use std::path::Path;

use jiff::Timestamp;
use node_common::files::{self, FileError};
use node_common::paths;

use super::server::{Outcome, text};
use super::{marker, restore, snapshots, status};

/// The time of the request, in the agent's directory.
const REQUEST: &str = "recover.id";
/// The last request that etcd has started with, in etcd's directory.
const DONE: &str = "recovered.id";

pub(super) fn request() -> Outcome<()> {
    if marker::read().is_none() {
        return Err("this machine has never been a member of etcd, so it has no data".to_owned());
    }
    // A member that has started without a quorum does not answer.
    if let Ok(status) = status::read() {
        if status.leader != 0 {
            return Err("etcd has a quorum".to_owned());
        }
        snapshots::take().map_err(text)?;
    }
    let id = Timestamp::now().as_millisecond().to_string();
    files::replace(&snapshots::path(REQUEST), id.as_bytes(), 0o644).map(drop).map_err(text)
}

/// Returns etcd's argument once for each request. At a later start, it would drop members that have joined since.
pub(super) fn take_argument() -> Result<Option<String>, FileError> {
    let done = Path::new(paths::ETCD_DATA).join(DONE);
    let Some(id) = restore::pending(&snapshots::path(REQUEST), &done) else { return Ok(None) };
    files::replace(&done, id.as_bytes(), 0o600)?;
    Ok(Some("--force-new-cluster".to_owned()))
}
