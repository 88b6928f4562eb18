//! Makes a member that has lost its quorum the only one, with all its data.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use node_common::files::{self, FileError};
use node_common::paths;

use super::control::{Etcdctl, other_members};
use super::outcome::{Outcome, text};
use super::status::QUORUM_PATIENCE;
use super::{marker, restore, snapshots, status};

/// The time of the request, in the agent's directory.
const REQUEST: &str = "recover.id";
/// The last request that etcd has started with, in etcd's directory.
const DONE: &str = "recovered.id";
const POLL: Duration = Duration::from_secs(1);

pub(super) fn request() -> Outcome<()> {
    if marker::read().is_none() {
        return Err("this machine has never been a member of etcd, so it has no data".to_owned());
    }
    let others = other_members().map_err(text)?.into_iter().map(|address| Etcdctl::at([address]));
    let members: Vec<Etcdctl> = [Etcdctl::local()].into_iter().chain(others).collect();
    // The others, too: this machine's member may be the only one that has failed.
    let has_leader = |member| status::read_from(member).is_ok_and(|status| status.leader != 0);
    if ever(QUORUM_PATIENCE, POLL, || members.iter().any(has_leader)) {
        return Err("etcd has a quorum, so nothing was changed".to_owned());
    }
    // A member that has started without a quorum does not answer, and gives no snapshot.
    if status::read().is_ok() {
        snapshots::take().map_err(text)?;
    }
    let id = Timestamp::now().as_millisecond().to_string();
    files::replace(&snapshots::path(REQUEST), id.as_bytes(), 0o644).map(drop).map_err(text)
}

/// Whether a reading is true within `time`. The last reading begins after that time.
fn ever(time: Duration, pause: Duration, mut read: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    loop {
        let is_last = started.elapsed() >= time;
        match read() {
            false if !is_last => thread::sleep(pause),
            reading => return reading,
        }
    }
}

/// Returns etcd's argument once for each request. At a later start, it would drop members that have joined since.
pub(super) fn take_argument() -> Result<Option<String>, FileError> {
    let done = Path::new(paths::ETCD_DATA).join(DONE);
    let Some(id) = restore::pending(&snapshots::path(REQUEST), &done) else { return Ok(None) };
    files::replace(&done, id.as_bytes(), 0o600)?;
    Ok(Some("--force-new-cluster".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_is_no_lost_quorum() {
        let mut leaders = [false, false, true].into_iter();
        assert!(ever(QUORUM_PATIENCE, Duration::ZERO, || leaders.next().unwrap()));
        assert!(!ever(Duration::ZERO, Duration::ZERO, || false));
    }
}
