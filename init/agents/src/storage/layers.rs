//! Stacks the layers of STATE and DATA: partition, mirror, encryption, file system.

use std::path::Path;
use std::thread;
use std::time::Duration;

use node_sys::mount;

use super::early::Early;
use super::encryption::unlock::unlock;
use super::encryption::{self, Keys, convert};
use super::record::Record;
use super::system_disks::SystemDisks;
use super::volume::{DATA, STATE};
use super::{StorageError, apply, find_partition, mirror, observe};
use crate::config;

/// PID 1 then starts the agent again.
const SHOW_ERROR: Duration = Duration::from_secs(60);

/// Creates both file systems, with the layers of the machine's first config.
pub(super) fn format(disk: &Path, early: &mut Early) -> Result<(), StorageError> {
    encryption::forget()?;
    if let Some(config) = config::new_config().filter(config::early::is_needed) {
        let mut record = Record { config: config::early::text(&config), ..Record::default() };
        if let Some(ways) = &config.system.disk_encryption {
            early.status("encrypting its new disk");
            if !ways.tang.is_empty() {
                early.go_online(&record);
            }
            record.keys = Some(Keys::generate(&config.plain())?);
        }
        record.store(disk)?;
    }
    [STATE, DATA]
        .iter()
        .try_for_each(|volume| encryption::format(volume, &find_partition(disk, volume.label)?))
}

pub(super) fn mount(disk: &Path, early: &mut Early) -> Result<(), StorageError> {
    let record = Record::load(disk)?;
    let outcome = stack(disk, record.clone(), early);
    if let (Err(error), Some(record)) = (&outcome, &record) {
        early.go_online(record);
        early.problem(&format!("without its disks: {error}"), None);
        thread::sleep(SHOW_ERROR);
    }
    outcome
}

fn stack(disk: &Path, record: Option<Record>, early: &mut Early) -> Result<(), StorageError> {
    // After a restart of this agent.
    for volume in [convert::HIDDEN_DATA, DATA, STATE]
        .iter()
        .filter(|it| mount::is_mount_point(it.target.as_ref()).unwrap_or(false))
    {
        apply::unmount(volume)?;
    }
    let mut found = SystemDisks {
        paths: [Some(disk.to_owned()), None],
        record,
        slot: observe::booted_slot()?,
        ..SystemDisks::default()
    };
    let [state, data] = &match mirror::assemble(disk, &mut found, early)? {
        Some(devices) => devices,
        None => [find_partition(disk, STATE.label)?, find_partition(disk, DATA.label)?],
    };
    found.publish()?;
    unlock(found.record.as_ref(), early)?;
    let mount_state = || {
        convert::restore_state(state, data)?;
        apply::mount(&STATE, &encryption::open(&STATE, state)?)
    };
    mount_state()?;
    if let Some((config, text)) = config::early::load()
        && config.system.disk_encryption.is_some()
        && encryption::secret()?.is_none()
    {
        convert::begin(&config, text, state, data, early)?;
        mount_state()?;
    }
    convert::finish(&DATA, data, &mut |state| {
        found.record.iter().for_each(|record| early.go_online(record));
        early.status(state);
    })?;
    apply::mount(&DATA, &encryption::open(&DATA, data)?)?;
    if SystemDisks::load()?.record.is_some() {
        early.notifier.status("has opened its disks");
    }
    convert::remove_copy()
}
