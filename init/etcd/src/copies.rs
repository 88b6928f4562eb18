//! Copies snapshots to the store of the machine config. Only etcd's leader does: one copy is enough.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use node_common::etcd::Destination;
use node_common::files::{self, FileError};
use node_common::paths;

use super::s3::{self, UploadError};
use super::snapshots;

/// The name of the last snapshot that was copied, in the agent's directory.
const LAST: &str = "copied";
const NAME_LENGTH_MAX: u64 = 64;
const STORE_MAX: u64 = 256 * 1024;
/// Pause after a failure; doubled after each further one.
const PAUSE: Duration = Duration::from_mins(1);
const PAUSE_MAX: Duration = Duration::from_hours(1);

#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("reading {path}: {0}", path = paths::ETCD_SNAPSHOT_STORE)]
    Store(serde_json::Error),
    #[error("copying the snapshot {name} to {url}: {source}")]
    Upload { name: String, url: String, source: UploadError },
}

/// The last copy, if it failed.
#[derive(Debug)]
struct Failure {
    store: Destination,
    problem: String,
    at: Instant,
    pause: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Copies {
    failure: Option<Failure>,
}

impl Copies {
    /// Copies the latest snapshot if that is due. Returns why the last copy failed.
    pub(super) fn advance(&mut self, store: Option<Destination>) -> Option<&str> {
        let Some(store) = store else {
            self.failure = None;
            return None;
        };
        if let Some(pause) = next_pause(self.failure.as_ref(), &store, Instant::now()) {
            let problem = copy(&store).err().map(|error| error.to_string());
            self.failure = problem.map(|problem| Failure { store, problem, at: Instant::now(), pause });
        }
        self.failure.as_ref().map(|failure| failure.problem.as_str())
    }
}

/// The pause after another failure, or none while the present one lasts.
fn next_pause(last: Option<&Failure>, store: &Destination, now: Instant) -> Option<Duration> {
    match last.filter(|last| last.store == *store) {
        None => Some(PAUSE),
        Some(last) if now.duration_since(last.at) < last.pause => None,
        Some(last) => Some(last.pause.saturating_mul(2).min(PAUSE_MAX)),
    }
}

/// Reads the store of the machine config.
pub(super) fn store() -> Result<Option<Destination>, CopyError> {
    let bytes = files::read(Path::new(paths::ETCD_SNAPSHOT_STORE), STORE_MAX)?;
    serde_json::from_slice(&bytes).map_err(CopyError::Store)
}

/// The last snapshot that this machine has copied.
pub(super) fn last() -> Option<String> {
    files::read_text(&snapshots::path(LAST), NAME_LENGTH_MAX).ok()
}

fn copy(store: &Destination) -> Result<(), CopyError> {
    let latest = snapshots::list().into_iter().next().map(|snapshot| snapshot.name);
    let Some(name) = latest.filter(|latest| last().as_ref() != Some(latest)) else { return Ok(()) };
    let path = snapshots::path(&name);
    let file = File::open(&path).map_err(|source| FileError::new("reading", &path, source))?;
    // Some programs have problems with colons in file names.
    let object = format!("{}.db", name.replace(':', "-"));
    if let Err(source) = s3::upload(store, &object, &file) {
        return Err(CopyError::Upload { name, url: store.store.url.as_str().to_owned(), source });
    }
    tracing::info!(name, "snapshot copied");
    files::replace(&snapshots::path(LAST), name.as_bytes(), 0o644)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(key: &str) -> Destination {
        let text = format!("url = \"https://s3.example/b\"\naccess-key = \"a\"\nsecret-key = {key:?}");
        Destination { store: toml::from_str(&text).unwrap(), proxy: None }
    }

    #[test]
    fn failed_copies_are_repeated_less_and_less_often_until_the_store_changes() {
        let now = Instant::now();
        let failure = |pause| Failure { store: store("old"), problem: String::new(), at: now, pause };
        let after =
            |last: Duration, waited: Duration| next_pause(Some(&failure(last)), &store("old"), now + waited);
        assert_eq!(next_pause(None, &store("old"), now), Some(PAUSE));
        assert_eq!(after(PAUSE, Duration::from_secs(59)), None);
        assert_eq!(after(PAUSE, PAUSE), Some(2 * PAUSE));
        assert_eq!(after(PAUSE_MAX, PAUSE_MAX), Some(PAUSE_MAX));
        assert_eq!(next_pause(Some(&failure(PAUSE_MAX)), &store("new"), now), Some(PAUSE));
    }
}
