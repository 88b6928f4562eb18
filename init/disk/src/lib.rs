//! A machine's disks. [`run`] is the storage agent: it finds the system disk, partitions a blank one, and mounts STATE
//! and DATA. [`agent`] looks after the disks afterwards.

pub mod agent;
mod apply;
mod boot_arguments;
mod choice;
pub mod content;
mod early;
pub mod early_config;
pub mod encryption;
#[cfg(test)]
mod fixture;
mod format;
mod host;
mod host_paths;
mod image;
mod kernel_table;
mod layers;
pub mod layout;
mod machine_id;
mod migrate;
pub mod mirror;
pub mod observe;
pub mod own_disk;
mod partition;
mod prepare;
mod quotas;
pub mod record;
mod reflash;
mod reset;
mod select;
mod settling;
pub mod system_disks;
pub mod unlock;
mod volume;
mod wipe;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use boot_arguments::read as boot_arguments;
use early::Early;
pub use host::Host;
use image_format::disk::{Guids, PARTITIONS};
use machine_config::MachineConfig;
use machine_config::service::{Table, TableError};
use machine_config::volumes::VolumeName;
use node_common::files::{self, FileError};
use node_common::{directories, disks, paths};
use partition::PartitionError;
use prepare::Prepared;
pub use prepare::{Disks, Progress};
pub use reset::is_reset;
use system_disks::SystemDisks;

/// Largest services.table.
const TABLE_MAX: u64 = 1024 * 1024;
/// How long the kernel may take to show new partitions.
const PARTITIONS_TIMEOUT: Duration = Duration::from_secs(10);
const VAR: &str = "/var";

/// Of a disk or an array.
pub type Guid = [u8; 16];

#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("{doing} {}: {source}", path.display())]
    Device { doing: &'static str, path: PathBuf, source: io::Error },
    #[error("{} has an unreadable sector at {mib} MiB: {source}", path.display())]
    Unreadable { path: PathBuf, mib: u64, source: io::Error },
    #[error("partitioning {}: {source}", path.display())]
    Partition { path: PathBuf, source: PartitionError },
    #[error("{program} on {}: {status}: {text}", path.display())]
    Tool { program: &'static str, path: PathBuf, status: std::process::ExitStatus, text: String },
    #[error("{} has no partition {label}", path.display())]
    NoPartition { path: PathBuf, label: &'static str },
    #[error("{} is in use: {user}", path.display())]
    InUse { path: PathBuf, user: String },
    #[error("resetting the machine: {0}")]
    Reset(String),
    #[error(
        "{} should hold {label}, but has other data and stays untouched; to give it up, \
         zero its first 4 MiB on another machine (blkdiscard --zeroout)",
        path.display()
    )]
    Occupied { path: PathBuf, label: &'static str },
    #[error("encrypting the disks: {0}")]
    Keys(String),
    #[error(
        "the machine's key does not fit {0}, which is damaged or of another machine, and stays untouched"
    )]
    Undecryptable(&'static str),
    #[error("{0}")]
    Mirror(String),
    #[error("{0}")]
    Adopt(String),
    #[error("reading random bytes: {0}")]
    Random(#[source] io::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("reading services.table: {0}")]
    Table(#[from] TableError),
}

fn device(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    let path = path.to_owned();
    move |source| StorageError::Device { doing, path, source }
}

fn partitioning(path: &Path) -> impl FnOnce(PartitionError) -> StorageError {
    let path = path.to_owned();
    move |source| StorageError::Partition { path, source }
}

/// Returns when STATE and DATA are mounted, or STATE and a substitute for DATA.
pub fn run(host: &'static Host) -> Result<(), StorageError> {
    let early = &mut Early::new(host);
    files::make_directory(system_disks::DIRECTORY.as_ref(), 0o700)?;
    layers::close()?;
    let Prepared { disk, reset } = prepare::prepare(early)?;
    match layers::mount(&disk, early)? {
        // The old data of etcd would stay.
        Err(error) if reset.is_some_and(|reset| reset.keep_data) => return Err(error),
        Err(error) => layers::mount_substitute(&error)?,
        Ok(()) => {}
    }
    if let Some(reset) = reset {
        reset::finish(&disk, reset)?;
    }
    host_paths::prepare(Path::new(VAR))?;
    if let Err(error) = host_paths::mount_plugins() {
        // The machine's own pod network works without it.
        tracing::error!(%error, "mounting the directory of CNI plugins");
    }
    make_directories(|path| path.starts_with("/state") || path.starts_with(VAR))?;
    machine_id::provision()
}

/// Fails if the machine's disks cannot follow the config `next`.
pub fn check_change(now: &MachineConfig, next: &MachineConfig) -> Result<(), String> {
    if next.system.disk_encryption.is_none()
        && Path::new(paths::DISK_SECRET)
            .try_exists()
            .map_err(|error| format!("looking for the key of the disks: {error}"))?
    {
        return Err("the machine cannot decrypt its disks: keep `disk-encryption`".to_owned());
    }
    if next.mirror.is_none() && SystemDisks::load().map_err(|error| error.to_string())?.paths().count() > 1 {
        return Err("to give up `mirror`, boot the machine with one disk first".to_owned());
    }
    own_disk::check_change(&now.volumes, &next.volumes)
}

/// Of all volumes that a machine can have.
pub(crate) fn mount_points() -> impl Iterator<Item = &'static str> {
    [volume::STATE, volume::DATA]
        .into_iter()
        .chain(VolumeName::ALL.map(volume::named))
        .map(|volume| volume.target)
}

/// Creates directories of services.
fn make_directories(is_wanted: impl Fn(&Path) -> bool) -> Result<(), StorageError> {
    let services = Table::decode(&files::read(Path::new(paths::SERVICES), TABLE_MAX)?)?;
    for directory in directories::below(&services, &["/"]).iter().filter(|it| is_wanted(&it.path)) {
        directories::make(directory).map_err(device("creating", &directory.path))?;
    }
    Ok(())
}

/// Returns the device of the partition `label`. The kernel needs a moment to show new partitions.
pub fn find_partition(disk: &Path, label: &'static str) -> Result<PathBuf, StorageError> {
    let directory = Path::new("/sys/block").join(disk.file_name().unwrap_or_default());
    let start = Instant::now();
    loop {
        if let Some(found) = disks::partition(&directory, label).map_err(device("listing", &directory))? {
            return Ok(disks::node(&found));
        }
        if start.elapsed() > PARTITIONS_TIMEOUT {
            return Err(StorageError::NoPartition { path: disk.to_owned(), label });
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn disk_guid(path: &Path) -> Result<Guid, StorageError> {
    let mut disk = std::fs::File::open(path).map_err(device("opening", path))?;
    let table = gptman::GPT::find_from(&mut disk).map_err(|error| partitioning(path)(error.into()))?;
    Ok(table.header.disk_guid)
}

fn random_guids() -> Result<Guids, StorageError> {
    let mut partitions = [[0; 16]; PARTITIONS.len()];
    for guid in &mut partitions {
        *guid = random_uuid()?;
    }
    Ok(Guids { disk: random_uuid()?, partitions })
}

/// Returns a random (version 4) UUID in GPT's byte order.
fn random_uuid() -> Result<[u8; 16], StorageError> {
    Ok(version_4(node_sys::host::random().map_err(StorageError::Random)?))
}

fn version_4(mut bytes: [u8; 16]) -> [u8; 16] {
    let [_, _, _, _, _, _, _, version, variant, ..] = &mut bytes;
    *version = (*version & 0x0f) | 0x40;
    *variant = (*variant & 0x3f) | 0x80;
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_uuids_have_version_4() {
        let uuid = version_4([0xff; 16]);
        assert_eq!((uuid[7], uuid[8]), (0x4f, 0xbf));
    }
}
