//! Mounts the volumes that have a disk of their own. Their services start only after that.

mod adopt;
mod choice;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{io, thread};

use machine_config::machine::DiskSelector;
use machine_config::volumes::{VolumeName, Volumes};
use node_common::notify::Notifier;
use node_common::process::Outcome;
use node_common::{disks, files};
use node_sys::block;
use trust::disk_secret::DiskSecret;

pub(crate) use self::adopt::adopt;
use self::choice::{Choice, Record, choose};
use super::content::Content;
use super::encryption::{self, convert, luks};
use super::layout::{self, Version};
use super::partition::{self, Layout};
use super::system_disks::{SystemDisks, Task};
use super::volume::{self, Volume};
use super::{
    StorageError, apply, content, device, find_partition, format, make_directories, observe, partitioning,
    prepare, random_guids, select, system_disks,
};
use crate::{early_config, host};

/// On DATA, so that `slipway reset --keep-data` keeps the volumes.
const RECORDS: &str = "/var/lib/slipway-volumes";
const POLL: Duration = Duration::from_secs(2);
/// A disk may only be slow.
const REPLACE_AFTER: Duration = Duration::from_secs(30);

pub fn run(names: &[VolumeName]) -> Outcome {
    let (mut notifier, started) = (Notifier::from_environment(), Instant::now());
    while let Some(problem) = SystemDisks::load()?.lacks_data() {
        notifier.problem(problem);
        thread::sleep(POLL);
    }
    for name in names {
        // A new config may select another disk.
        while let Some(selector) = host::config()?.volumes.get(*name) {
            let Some(problem) = attempt(*name, selector, started, &mut notifier)? else { break };
            notifier.problem(&format!("waiting for the volume {name}: {problem}"));
            thread::sleep(POLL);
        }
    }
    notifier.solved("has found its disks");
    Ok(())
}

/// Returns why the volume is not mounted yet.
fn attempt(
    name: VolumeName,
    selector: &DiskSelector,
    started: Instant,
    notifier: &mut Notifier,
) -> Result<Option<String>, StorageError> {
    let volume = &volume::named(name);
    let (target, records) = (Path::new(volume.target), Path::new(RECORDS));
    // This task may have failed after the mount.
    if disks::below(target).map_err(device("finding the device of", target))?.is_none() {
        files::make_directory(records, 0o700)?;
        files::make_directory(target, volume.mode)?;
        // Two volumes must not take the same blank disk.
        let lock = system_disks::lock(records)?;
        let (disks, record) = (observe::list_disks(), load(name)?);
        if record.is_none() && fs::read_dir(target).map_err(device("listing", target))?.next().is_some() {
            return Ok(Some(format!(
                "it would hide the files in {}: slipway reset removes them",
                volume.target
            )));
        }
        let disk = match choose(&disks, selector, record.as_ref()) {
            Choice::Wait(problem) => return Ok(Some(problem)),
            Choice::Format(disk, _)
                if record.as_ref().is_some_and(|it| it.is_formatted) && started.elapsed() < REPLACE_AFTER =>
            {
                return Ok(Some(format!("its disk is missing, and {} will replace it", disk.path.display())));
            }
            Choice::Format(disk, guid) => create(name, volume, &disk.path, selector, guid).map(|()| disk)?,
            Choice::Use(disk) => {
                match record.filter(|record| record.selector != *selector) {
                    Some(old) if select::matches(selector, disk) => {
                        save(name, &Record { selector: selector.clone(), ..old })?
                    }
                    Some(_) => notifier
                        .status(&format!("{name} stays on {} until you detach it", disk.path.display())),
                    None => {}
                }
                disk
            }
        };
        drop(lock);
        if let Err(error) = prepare::grow(&disk.path, volume, notifier) {
            tracing::warn!(%error, "{name} keeps its size");
        }
        let path = find_partition(&disk.path, volume.label)?;
        let secret = load(name)?.and_then(|record| record.secret);
        match open(volume, &disk.path, secret, notifier).and_then(|device| apply::mount(volume, &device)) {
            Err(StorageError::Occupied { .. } | StorageError::Undecryptable(_)) => {
                encryption::close(volume)?;
                let path = path.display();
                return Ok(Some(format!(
                    "{path} has lost its file system: repair it, or run slipway disk wipe"
                )));
            }
            outcome => outcome?,
        }
    }
    make_directories(|path| path.starts_with(target)).map(|()| None)
}

/// Returns the device with the file system. `secret` is that of an adopted volume.
fn open(
    volume: &Volume,
    disk: &Path,
    secret: Option<DiskSecret>,
    notifier: &mut Notifier,
) -> Result<PathBuf, StorageError> {
    let partition = find_partition(disk, volume.label)?;
    let Some(own_secret) = encryption::secret()? else { return Ok(partition) };
    if convert::is_untouched(volume)
        && let Err(error) = convert::read_all(volume, &partition, &mut |state| notifier.problem(state))
    {
        let problem = format!("{} stays plain: {error}", volume.target);
        return SystemDisks::change(|disks| disks.problems.insert(Task::Encrypt, problem)).map(|_| partition);
    }
    convert::finish(volume, &partition, &mut |state| notifier.problem(state))?;
    encryption::close(volume)?;
    // 0.3.0 would look for the data at the start of the partition.
    if SystemDisks::load()?.record.is_some_and(|record| record.version == Version::Second) {
        layout::add_room_for_header(disk)?;
    }
    let lower = layout::of_volume(disk, volume.label)?;
    let device = encryption::open_with(volume, &lower, secret.as_ref().unwrap_or(&own_secret))?;
    // A header with the wrong key would replace the only one that opens the volume.
    if content::ext(&format::head(&device)?).is_some() {
        luks::register(volume, &lower, secret)?;
    }
    Ok(device)
}

fn create(
    name: VolumeName,
    volume: &Volume,
    path: &Path,
    selector: &DiskSelector,
    guid: Option<[u8; 16]>,
) -> Result<(), StorageError> {
    let mut guids = random_guids()?;
    guids.disk = guid.unwrap_or(guids.disk);
    let record = Record { selector: selector.clone(), guid: guids.disk, is_formatted: false, secret: None };
    save(name, &record)?;
    let (mut disk, size, sector_size) = prepare::open(path)?;
    // Keeps udev from opening the disk.
    disk.lock().map_err(device("locking", path))?;
    // With a table in place, mke2fs may have begun. A torn second table would then leave data of an unknown kind.
    if disks::partition(&observe::sysfs(path), volume.label).ok().flatten().and(guid).is_none() {
        partition::partition(&mut disk, size, sector_size, Layout::Volume(volume.label), &guids)
            .map_err(partitioning(path))?;
        block::reread_partitions(&disk).map_err(device("re-reading the partitions of", path))?;
    }
    convert::mark_as_done(volume)?;
    encryption::format(volume, &layout::of_volume(path, volume.label)?)?;
    partition::finish(&mut disk).map_err(device("removing the marker on", path))?;
    save(name, &Record { is_formatted: true, ..record })
}

/// Fails if `next` selects another disk for a volume that still has its own. A later boot without it would start empty.
pub(super) fn check_change(now: &Volumes, next: &Volumes) -> Result<(), String> {
    for name in VolumeName::ALL {
        let Some(selector) = next.get(name).filter(|selector| now.get(name) != Some(selector)) else {
            continue;
        };
        let record = load(name).map_err(|error| error.to_string())?;
        if let Choice::Use(disk) = choose(&observe::list_disks(), selector, record.as_ref())
            && !select::matches(selector, disk)
        {
            let disk = disk.path.display();
            return Err(format!(
                "the volume {name} is on {disk}: to give its data up, detach that disk first"
            ));
        }
    }
    Ok(())
}

/// An attached disk with a volume that only the system disk's key opens.
pub(super) fn without_header(system: &SystemDisks) -> Result<Option<PathBuf>, StorageError> {
    let config = early_config::load().map(|(config, _)| config);
    for disk in observe::list_disks() {
        let Content::Volume(label, _) = disk.content else { continue };
        let lower = layout::of_volume(&disk.path, label)?;
        let is_plain = content::ext(&format::head(&lower.device)?).is_some();
        let own = system.headers.get(label).filter(|header| header.device == lower.device);
        let has_header = match own.zip(config.as_ref()) {
            Some((header, config)) => header.is_current(label, config)?,
            // The machine has not opened this volume, so it cannot tell which header is right.
            None => luks::wrapped_secret(&lower)?.is_some(),
        };
        if !is_plain && !has_header {
            return Ok(Some(disk.path));
        }
    }
    Ok(None)
}

/// The volume gets an empty file system before its next mount.
pub(super) fn format_again(name: VolumeName) -> Result<(), StorageError> {
    load(name)?.map_or(Ok(()), |record| save(name, &Record { is_formatted: false, ..record }))
}

fn record_path(name: VolumeName) -> PathBuf {
    Path::new(RECORDS).join(format!("{name}.json"))
}

fn load(name: VolumeName) -> Result<Option<Record>, StorageError> {
    let path = record_path(name);
    match files::read(&path, 64 << 10) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes?).map_err(io::Error::from).map_err(device("reading", &path)),
    }
}

fn save(name: VolumeName, record: &Record) -> Result<(), StorageError> {
    let path = record_path(name);
    let bytes = serde_json::to_vec(record).map_err(io::Error::from).map_err(device("writing", &path))?;
    files::replace(&path, &bytes, 0o600)?;
    Ok(())
}
