//! Stacks the layers of STATE and DATA: partition, RAID 1, encryption, file system.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use image_format::disk::META;
use node_common::disks;
use node_sys::mount;

use crate::early::Early;
use crate::encryption::unlock::unlock;
use crate::encryption::{self, Keys, convert, luks};
use crate::layout::{self, HEADROOM, LUKS_HEADER, Lower, Version};
use crate::mirror::{self, Raid};
use crate::record::{self, Record};
use crate::system_disks::{SystemDisks, Task};
use crate::volume::{DATA, STATE};
use crate::{Guid, StorageError, apply, device, early_config, find_partition, format, migrate, observe};

/// PID 1 then starts the agent again.
const SHOW_ERROR: Duration = Duration::from_secs(60);

/// Creates both file systems, with the layers of the machine's first config. The disks in `rejected` have older data.
pub(super) fn format(disk: &Path, rejected: Vec<Guid>, early: &mut Early) -> Result<(), StorageError> {
    encryption::forget()?;
    let (mut record, mut devices) = (Record::default(), partitions(disk)?);
    if let Some(config) = (early.host.new_config)().filter(early_config::is_needed) {
        (record.config, record.rejected) = (early_config::text(&config), rejected);
        if let Some(ways) = &config.system.disk_encryption {
            early.status("encrypting its new disk");
            if !ways.tang.is_empty() {
                early.go_online(&record);
            }
            record.keys = Some(Keys::generate(&config.plain())?);
        }
        if config.mirror.is_some() && can_mirror(disk) {
            record.raid = Some(Raid::new(format::size(&devices[1])?, record.keys.is_some())?);
        }
        if record.has_layers() && layout::is_changeable(disk) {
            record.version = Version::Second;
            migrate::write_headers(&mut record, [Some(disk), None])?;
            devices = if record.raid.is_some() { mirror::start_alone(disk)? } else { partitions(disk)? };
        } else {
            record.store(disk)?;
        }
    }
    [STATE, DATA]
        .iter()
        .zip(lower(devices, Some(&record)))
        .try_for_each(|(it, lower)| encryption::format(it, &lower))
}

/// Both disks of a mirror need space for the system.
pub(crate) fn can_mirror(disk: &Path) -> bool {
    disks::partition(&observe::sysfs(disk), META.name).is_ok_and(|meta| meta.is_some())
        && layout::is_changeable(disk)
}

fn partitions(disk: &Path) -> Result<[PathBuf; 2], StorageError> {
    Ok([find_partition(disk, STATE.label)?, find_partition(disk, DATA.label)?])
}

fn lower(devices: [PathBuf; 2], record: Option<&Record>) -> [Lower; 2] {
    let header = match record.filter(|it| it.version == Version::Second && it.keys.is_some()) {
        Some(Record { raid: None, .. }) => HEADROOM,
        Some(Record { raid: Some(raid), .. }) if raid.has_luks_header => LUKS_HEADER,
        _ => 0,
    };
    devices.map(|device| Lower { device, header })
}

/// Mounts STATE. The inner error says why DATA is not mounted.
pub(super) fn mount(disk: &Path, early: &mut Early) -> Result<Result<(), StorageError>, StorageError> {
    stack(disk, early).inspect_err(|error| {
        early.go_online(&Record::load(disk).ok().flatten().unwrap_or_default());
        early.problem(&format!("without its disks: {error}"), None);
        thread::sleep(SHOW_ERROR);
    })
}

fn stack(disk: &Path, early: &mut Early) -> Result<Result<(), StorageError>, StorageError> {
    let mut lower = open(disk, early)?;
    if let Some((config, text)) = early_config::load()
        && config.system.disk_encryption.is_some()
        && encryption::secret()?.is_none()
    {
        convert::begin(&config, text, &lower[0].device, &lower[1].device, early)?;
        mount_state(&lower)?;
    }
    let record = SystemDisks::load()?.record;
    let converted = convert::finish(&DATA, &lower[1].device, &mut |state| {
        record.iter().for_each(|record| early.go_online(record));
        early.status(state);
    });
    if converted.is_err() {
        return Ok(converted);
    }
    if migrate::run(&lower, early)? {
        lower = open(disk, early)?;
    }
    let [state, data] = &lower;
    luks::register(&STATE, state, None).and_then(|()| luks::register(&DATA, data, None))?;
    let mounted = encryption::open(&DATA, data).and_then(|device| apply::mount(&DATA, &device));
    if mounted.is_ok() && SystemDisks::load()?.record.is_some() {
        early.notifier.status("has opened its disks");
        convert::remove_copy().and_then(|()| migrate::remove_copy())?;
    }
    Ok(mounted)
}

/// Starts the layers, and mounts STATE.
fn open(disk: &Path, early: &mut Early) -> Result<[Lower; 2], StorageError> {
    close()?;
    let mut found = SystemDisks {
        paths: [Some(disk.to_owned()), None],
        failed: Vec::new(),
        record: Record::load(disk)?,
        slot: observe::booted_slot()?,
        ..SystemDisks::load()?
    };
    found.problems.retain(|task, _| !matches!(task, Task::Mirror | Task::CopySystem | Task::Data));
    let devices = match &mut found.record {
        Some(record) if record.is_mirrored() => mirror::assemble(disk, &mut found, early)?,
        Some(record) if record.headers_from.is_some() => {
            migrate::write_headers(record, [Some(disk), None]).and_then(|()| partitions(disk))?
        }
        _ => partitions(disk)?,
    };
    found.publish()?;
    for path in found.paths() {
        record::update_copy(path)
            .unwrap_or_else(|error| tracing::warn!(%error, "a reflash may lose the data"));
    }
    unlock(found.record.as_ref(), early)?;
    let lower = lower(devices, found.record.as_ref());
    mount_state(&lower).map(|()| lower)
}

fn mount_state([state, data]: &[Lower; 2]) -> Result<(), StorageError> {
    convert::restore_state(&state.device, &data.device)?;
    let opened = encryption::open(&STATE, state)?;
    migrate::restore_state(&opened, data)?;
    apply::mount(&STATE, &opened)
}

/// Unmounts both file systems and removes their devices. They may be left from an earlier start of this agent.
pub(crate) fn close() -> Result<(), StorageError> {
    for volume in [convert::HIDDEN_DATA, DATA, STATE] {
        if mount::is_mount_point(volume.target.as_ref()).unwrap_or(false) {
            apply::unmount(&volume)?;
        }
        encryption::close(&volume)?;
    }
    mirror::stop()
}

/// Lets the node API and the logs work without DATA. etcd and containerd wait, because they would start empty.
pub(super) fn mount_substitute(error: &StorageError) -> Result<(), StorageError> {
    tracing::error!(%error, "mounting {}", DATA.target);
    let problem = format!(
        "{} is not mounted: {error}; repair the disk on another computer, or give its data up with slipway reset",
        DATA.target
    );
    SystemDisks::change(|disks| disks.problems.insert(Task::Data, problem))?;
    mount::mount("tmpfs", DATA.target.as_ref(), "tmpfs", mount::Options::DATA, "size=32m,mode=755")
        .map_err(device("mounting memory at", DATA.target.as_ref()))
}
