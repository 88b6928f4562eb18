//! The audit log: a line when a request begins, and another with its outcome.
//!
//! A disk that is full or hangs must not keep operators from repairs, so a request waits only briefly for its line.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use jiff::Timestamp;
use node_api::reply::AuditEntry;
use node_common::text::one_line;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::answer::Client;

/// Of a file. The one before it is kept, too.
const FILE_BYTES_MAX: u64 = 1 << 20;
const TEXT_CHARS_MAX: usize = 300;
const QUEUE_MAX: usize = 64;
const WRITE_WITHIN: Duration = Duration::from_secs(2);
const CHANGES: &str = "changes";
/// Apart, so that a reader cannot push changes out of the log.
const DENIALS: &str = "denials";

#[derive(Debug)]
pub(super) struct AuditLog {
    directory: PathBuf,
    writer: SyncSender<(&'static str, AuditEntry, oneshot::Sender<()>)>,
    /// Lines that are not on the disk, or not yet.
    unwritten: Arc<AtomicU64>,
}

pub(super) fn entry(client: &Client, request: &str, details: &str) -> AuditEntry {
    AuditEntry {
        time: Timestamp::now().to_string(),
        client: one_line(&client.name, TEXT_CHARS_MAX),
        role: client.role,
        certificate: client.certificate.clone(),
        address: client.address.clone(),
        request: request.to_owned(),
        details: one_line(details, TEXT_CHARS_MAX),
        outcome: None,
    }
}

impl AuditLog {
    pub(super) fn start(directory: PathBuf) -> Self {
        let (writer, lines) = mpsc::sync_channel::<(&str, AuditEntry, oneshot::Sender<()>)>(QUEUE_MAX);
        let unwritten = Arc::new(AtomicU64::new(0));
        let (files, pending) = (directory.clone(), Arc::clone(&unwritten));
        std::thread::spawn(move || {
            for (name, entry, done) in lines {
                match append(&files.join(name), &entry) {
                    Ok(()) => drop(pending.fetch_sub(1, Ordering::SeqCst)),
                    Err(error) => tracing::warn!(%error, ?entry, "writing the audit log"),
                }
                let _ = done.send(());
            }
        });
        Self { directory, writer, unwritten }
    }

    pub(super) async fn begin(&self, entry: &AuditEntry) {
        self.write(CHANGES, entry.clone()).await;
    }

    pub(super) async fn end(&self, entry: AuditEntry, outcome: &str) {
        self.write(CHANGES, AuditEntry { outcome: Some(one_line(outcome, TEXT_CHARS_MAX)), ..entry }).await;
    }

    pub(super) async fn deny(&self, entry: AuditEntry) {
        self.write(DENIALS, AuditEntry { outcome: Some("denied".to_owned()), ..entry }).await;
    }

    async fn write(&self, name: &'static str, entry: AuditEntry) {
        let (done, written) = oneshot::channel();
        self.unwritten.fetch_add(1, Ordering::SeqCst);
        if self.writer.try_send((name, entry.clone(), done)).is_err()
            || timeout(WRITE_WITHIN, written).await.is_err()
        {
            tracing::warn!(?entry, "the disk is too slow for the audit log");
        }
    }

    pub(super) fn unwritten(&self) -> u64 {
        self.unwritten.load(Ordering::SeqCst)
    }

    pub(super) fn directory(&self) -> PathBuf {
        self.directory.clone()
    }
}

fn append(path: &Path, entry: &AuditEntry) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        fs::rename(path, path.with_extension("old"))?;
    }
    let mut file = File::options().create(true).read(true).append(true).open(path)?;
    // A power cut can leave half a line.
    let mut last = *b"\n";
    let _ = file.seek(SeekFrom::End(-1)).and_then(|_| file.read_exact(&mut last));
    let start = if last == *b"\n" { "" } else { "\n" };
    file.write_all(format!("{start}{}\n", serde_json::to_string(entry)?).as_bytes())?;
    file.sync_data()
}

/// All entries, by their time.
pub(super) fn read(directory: &Path) -> io::Result<Vec<AuditEntry>> {
    let mut entries = std::collections::BTreeMap::new();
    for path in [CHANGES, DENIALS].map(|name| directory.join(name)) {
        for path in [path.with_extension("old"), path] {
            let bytes = match fs::read(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                bytes => bytes?,
            };
            let lines = bytes.split(|byte| *byte == b'\n');
            for entry in lines.filter_map(|line| serde_json::from_slice::<AuditEntry>(line).ok()) {
                // The line with the outcome replaces the first.
                let time = entry.time.parse::<Timestamp>().unwrap_or_default();
                entries.insert((time, entry.client.clone(), entry.request.clone()), entry);
            }
        }
    }
    Ok(entries.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_that_cannot_be_written_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        for (path, unwritten) in [(directory.path().to_owned(), 0), (directory.path().join("absent"), 1)] {
            let log = AuditLog::start(path);
            log.begin(&entry(&Client::default(), "reboot", "")).await;
            assert_eq!(log.unwritten(), unwritten);
        }
    }

    #[test]
    fn entries_survive_a_torn_line_and_a_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(CHANGES);
        let add = |request: &str| append(&path, &entry(&Client::default(), request, "")).unwrap();
        fs::write(&path, "{\"time\":").unwrap();
        add("first");
        File::options().write(true).open(&path).unwrap().set_len(FILE_BYTES_MAX).unwrap();
        add("second");
        assert!(fs::metadata(&path).unwrap().len() < 1000);
        let requests: Vec<String> =
            read(directory.path()).unwrap().into_iter().map(|it| it.request).collect();
        assert_eq!(requests, ["first", "second"]);
    }
}
