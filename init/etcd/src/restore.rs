//! Replaces etcd's data by a snapshot. `slipway etcd restore` gives all members the same snapshot and ID.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use node_common::files::{self, FileError};
use node_common::notify::Notifier;
use node_common::paths;
use ring::digest::{Context, SHA256};

use super::control::{self, ETCDUTL};
use super::start::{Flags, StartError};

/// The uploaded snapshot, in the agent's directory.
pub(super) const SNAPSHOT: &str = "restore";
/// The ID of the restore that was requested, in the agent's directory.
pub(super) const REQUEST: &str = "restore.id";
/// The ID of the last restore, in etcd's directory.
const DONE: &str = "restored.id";
/// Requests that are older have failed, or etcd's data was lost afterwards.
pub(super) const REQUEST_AGE_MAX: Duration = Duration::from_mins(10);
const ID_LENGTH_MAX: u64 = 20;
/// At the end of a snapshot.
const CHECKSUM_BYTES: u64 = 32;

/// Ends at once without a new request.
pub(super) fn run(flags: &Flags<'_>, notifier: &mut Notifier) -> Result<(), StartError> {
    let (from, to) = (Path::new(paths::ETCD_SNAPSHOTS), Path::new(paths::ETCD_DATA));
    let Some(id) = pending(&from.join(REQUEST), &to.join(DONE)) else { return Ok(()) };
    notifier.status("restoring a snapshot of etcd");
    let (new, data) = (to.join("new"), to.join("member"));
    remove(&new)?;
    let words = [
        "snapshot".to_owned(),
        "restore".to_owned(),
        from.join(SNAPSHOT).display().to_string(),
        format!("--data-dir={}", new.display()),
        format!("--name={}", flags.name),
        format!("--initial-cluster={}", flags.cluster),
        // Members that have not been restored must not connect.
        format!("--initial-cluster-token={}-{id}", flags.cluster_token),
        format!("--initial-advertise-peer-urls={}", flags.peer_url),
        // Watchers must notice that the history has changed. The time is more than the number of writes since any
        // earlier restore.
        format!("--bump-revision={id}"),
        "--mark-compacted".to_owned(),
    ];
    control::run(ETCDUTL, &words, "snapshot restore").map_err(StartError::Restore)?;
    // After a power cut the restore starts again.
    remove(&data)?;
    fs::rename(new.join("member"), &data).map_err(|source| FileError::new("replacing", &data, source))?;
    files::replace(&to.join(DONE), id.as_bytes(), 0o600)?;
    remove(&new)?;
    notifier.status("a snapshot of etcd has been restored");
    Ok(())
}

/// The ID in the file `request`, if it is recent and the file `done` has another one.
pub(super) fn pending(request: &Path, done: &Path) -> Option<String> {
    let read = |path: &Path| files::read_text(path, ID_LENGTH_MAX).ok();
    read(request).filter(|id| is_recent(id, Timestamp::now()) && read(done).as_ref() != Some(id))
}

pub(super) fn is_recent(id: &str, now: Timestamp) -> bool {
    let requested = id.parse().ok().and_then(|id| Timestamp::from_millisecond(id).ok());
    let limit = SignedDuration::try_from(REQUEST_AGE_MAX).unwrap_or_default();
    requested.is_some_and(|requested| now.duration_since(requested).abs() < limit)
}

pub(super) fn remove(directory: &Path) -> Result<(), FileError> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(FileError::new("removing", directory, error))
        }
        _ => Ok(()),
    }
}

/// Whether the file ends with the SHA-256 of the rest, as etcd's snapshots do.
pub(super) fn is_complete(file: &mut File) -> io::Result<bool> {
    let length = file.seek(SeekFrom::End(0))?;
    let Some(content) = length.checked_sub(CHECKSUM_BYTES).filter(|content| *content > 0) else {
        return Ok(false);
    };
    file.rewind()?;
    let mut digest = Context::new(&SHA256);
    let mut chunk = vec![0; 1 << 16];
    let mut rest = Read::by_ref(file).take(content);
    loop {
        match rest.read(&mut chunk)? {
            0 => break,
            n => digest.update(chunk.get(..n).unwrap_or_default()),
        }
    }
    let mut checksum = Vec::new();
    file.read_to_end(&mut checksum)?;
    Ok(digest.finish().as_ref() == checksum)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn only_a_recent_request_is_carried_out() {
        let now: Timestamp = "2026-12-01T12:00:00Z".parse().unwrap();
        let id = |minutes| (now - SignedDuration::from_mins(minutes)).as_millisecond().to_string();
        assert!(is_recent(&id(9), now));
        assert!(!is_recent(&id(11), now) && !is_recent("", now));
    }

    #[test]
    fn an_incomplete_snapshot_is_noticed() {
        let content = vec![7; 100_000];
        let checksum = ring::digest::digest(&SHA256, &content);
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        assert!(!is_complete(&mut file).unwrap());
        file.write_all(checksum.as_ref()).unwrap();
        assert!(is_complete(&mut file).unwrap());
        file.set_len(31).unwrap();
        assert!(!is_complete(&mut file).unwrap());
    }
}
