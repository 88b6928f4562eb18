//! Keeps the record of encrypted and mirrored disks in line with the config, and finds their problems.

use std::time::{Duration, Instant};

use node_common::notify::Notifier;
use node_common::{files, paths};

use crate::config;
use crate::storage::system_disks::{SystemDisks, Task};
use crate::storage::{StorageError, encryption, mirror};

/// A Tang server that has lost its key must not be noticed only at the next boot.
const CHECK_KEYS: Duration = Duration::from_secs(600);
const RETRY_KEYS: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Watcher {
    /// The config of the last check of the keys, and the time of the next one.
    checked: Option<(String, Instant)>,
    of_keys: Vec<String>,
    was_whole: bool,
}

pub(super) fn store_config() -> Result<(), StorageError> {
    SystemDisks::change(|disks| {
        let Some((_, text)) = config::early::load() else { return };
        let record = disks.record.get_or_insert_default();
        (record.config, record.is_in_use) = (text, true);
        record.nic = files::read_text(paths::USED_NIC.as_ref(), 64).ok().map(|mac| mac.trim().to_owned());
    })
}

impl Watcher {
    /// `None` on a machine without layers.
    pub(super) fn problems(&mut self, notifier: &mut Notifier) -> Result<Option<Vec<String>>, StorageError> {
        let Some((config, text)) = config::early::load() else { return Ok(None) };
        let of_mirror = SystemDisks::change(mirror::watch)??;
        store_config()?;
        let SystemDisks { record, mut problems, .. } = SystemDisks::load()?;
        let record = record.unwrap_or_default();
        if record.mirror.as_ref().is_some_and(mirror::Mirror::is_whole)
            && !std::mem::replace(&mut self.was_whole, true)
        {
            notifier.status("the mirror is whole");
        }
        if config.system.disk_encryption.is_some() && record.keys.is_none() {
            problems
                .entry(Task::Encrypt)
                .or_insert_with(|| "the disks are plain until the next boot".to_owned());
        }
        if config.mirror.is_some() && record.mirror.is_none() {
            problems.entry(Task::Mirror).or_insert_with(|| "the mirror begins at the next boot".to_owned());
        }
        if record.keys.is_some()
            && self.checked.as_ref().is_none_or(|(before, next)| *before != text || *next < Instant::now())
        {
            self.of_keys = Vec::from_iter(
                encryption::renew(&config)?.iter().map(|why| format!("the next boot may be locked: {why}")),
            );
            self.checked =
                Some((text, Instant::now() + if self.of_keys.is_empty() { CHECK_KEYS } else { RETRY_KEYS }));
            if config::is_on_a_disk() {
                self.of_keys.push("the config disk has secrets in plain text: detach it".to_owned());
            }
        }
        Ok(Some(problems.into_values().chain(of_mirror).chain(self.of_keys.clone()).collect()))
    }
}
