//! Keeps the record and the headers of encrypted and mirrored disks in line with the config, and finds their problems.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use machine_config::PlainConfig;
use machine_config::volumes::VolumeName;
use node_api::reply::{DiskLayers, EncryptionState};
use node_common::disk_requests::LAYERS;
use node_common::notify::Notifier;
use node_common::{files, paths};

use crate::encryption::luks::{self, Header};
use crate::system_disks::{SystemDisks, Task};
use crate::{Host, StorageError, early_config, encryption, layers, migrate, mirror};

/// A Tang server that has lost its key must not be noticed only at the next boot.
const CHECK_KEYS: Duration = Duration::from_secs(600);
const RETRY_KEYS: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Watcher {
    /// The config and the headers at the last check of the keys.
    checked: (String, BTreeMap<String, Header>),
    next_check: Option<Instant>,
    of_keys: Vec<String>,
    /// The recovery key that opens all disks.
    recovery_key: Option<String>,
    mirror: mirror::Watch,
}

pub(super) fn store_config() -> Result<(), StorageError> {
    SystemDisks::change(|disks| {
        let Some((_, text)) = early_config::load() else { return };
        let record = disks.record.get_or_insert_default();
        (record.config, record.is_in_use) = (text, true);
        record.nic = files::read_text(paths::USED_NIC.as_ref(), 64).ok().map(|mac| mac.trim().to_owned());
    })
}

impl Watcher {
    /// `None` on a machine without layers.
    pub(super) fn problems(
        &mut self,
        host: &Host,
        notifier: &mut Notifier,
    ) -> Result<Option<Vec<String>>, StorageError> {
        let Some((config, text)) = early_config::load() else { return Ok(None) };
        let (mirror, of_mirror) = SystemDisks::change(|disks| self.mirror.poll(disks, notifier))??;
        store_config()?;
        let disks = SystemDisks::load()?;
        let (record, mut problems) = (disks.record.clone().unwrap_or_default(), disks.problems.clone());
        if config.system.disk_encryption.is_some() && record.keys.is_none() {
            problems
                .entry(Task::Encrypt)
                .or_insert_with(|| "the disks are plain until the next boot".to_owned());
        }
        if config.mirror.is_some() && !record.is_mirrored() {
            let problem = match disks.paths().find(|disk| !layers::can_mirror(disk)) {
                None => "the mirror begins at the next boot".to_owned(),
                Some(disk) => format!(
                    "{} was partitioned without space for a mirror: slipway reset partitions it again",
                    disk.display()
                ),
            };
            problems.insert(Task::Mirror, problem);
        }
        if record.keys.is_some() && record.raid.as_ref().is_some_and(|raid| !raid.has_luks_header) {
            let problem = "the disks get their LUKS2 headers at the next boot with a whole mirror";
            problems.entry(Task::Migrate).or_insert_with(|| problem.to_owned());
        }
        let inputs = (text, disks.headers.clone());
        if record.keys.is_some()
            && (self.checked != inputs || self.next_check.is_none_or(|at| at < Instant::now()))
        {
            self.checked = inputs;
            self.check_keys(host, &config)?;
        }
        let encryption =
            record.keys.is_some().then(|| EncryptionState { recovery_key: self.recovery_key.clone() });
        // This type always encodes.
        files::replace(
            LAYERS.as_ref(),
            &serde_json::to_vec(&DiskLayers { mirror, encryption }).unwrap_or_default(),
            0o644,
        )?;
        let others =
            of_mirror.into_iter().chain(migrate::announce(host, &disks)?).chain(self.of_keys.clone());
        Ok(Some(problems.into_values().chain(others).collect()))
    }

    fn check_keys(&mut self, host: &Host, config: &PlainConfig) -> Result<(), StorageError> {
        (self.next_check, self.recovery_key) = (None, None);
        let failed = Vec::from_iter(self.checked.1.iter().filter_map(|(label, header)| {
            Some(format!("{label} has no current LUKS2 header: {}", header.renew(label, config).err()?))
        }));
        self.of_keys = encryption::renew(config)?;
        // The header of a volume that is not mounted still has an earlier key.
        let volumes = VolumeName::ALL.into_iter().filter(|name| config.volumes.get(*name).is_some());
        let is_one_missing = volumes
            .map(VolumeName::label)
            .any(|label| luks::was_written(label) && !self.checked.1.contains_key(label));
        self.recovery_key = config.disk_recovery.clone().filter(|_| failed.is_empty() && !is_one_missing);
        self.of_keys.extend(failed);
        self.next_check =
            Some(Instant::now() + if self.of_keys.is_empty() { CHECK_KEYS } else { RETRY_KEYS });
        if (host.has_config_disk)() {
            self.of_keys.push("the config disk has secrets in plain text: detach it".to_owned());
        }
        Ok(())
    }
}
