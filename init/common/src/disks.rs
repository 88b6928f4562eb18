//! Block devices in sysfs. A partition is a directory in that of its disk.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::mounts;

/// Has a file with the name of each partition that was added while its disk was in use: the kernel knows none.
pub const PARTITION_NAMES: &str = "/run/slipway/partition-names";

/// A disk that can flush its writes.
pub trait Disk: Read + Write + Seek {
    fn sync(&mut self) -> io::Result<()>;
}

impl Disk for File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_all()
    }
}

pub fn write_at(disk: &mut (impl Write + Seek), at: u64, bytes: &[u8]) -> io::Result<()> {
    disk.seek(SeekFrom::Start(at))?;
    disk.write_all(bytes)
}

/// Finds the device of the file system at `target`, below dm-verity. `None` for a file system in memory.
pub fn below(target: &Path) -> io::Result<Option<PathBuf>> {
    let mountinfo = fs::read_to_string("/proc/self/mountinfo")?;
    let Some(number) = mounts::device(&mountinfo, target) else { return Ok(None) };
    let mut device = match fs::canonicalize(Path::new("/sys/dev/block").join(number)) {
        Ok(device) => device,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    while let Some(lower) = fs::read_dir(device.join("slaves")).ok().and_then(|mut found| found.next()) {
        device = fs::canonicalize(lower?.path())?;
    }
    Ok(Some(device))
}

/// False for devices of storage drivers. They have the data of pods, and reads wait while their server is away.
#[must_use]
pub fn is_local(device: &Path) -> bool {
    let path = fs::canonicalize(device).unwrap_or_default();
    let (text, name) = (path.to_string_lossy(), device.file_name().unwrap_or_default().to_string_lossy());
    let is_iscsi = text.contains("/platform/host") && text.contains("/session");
    let mut controllers =
        fs::read_dir(disk_of(&path).unwrap_or(&path).join("device")).into_iter().flatten().flatten();
    let is_fabric = |path: PathBuf| path.iter().any(|part| part == "nvme-fabrics");
    let is_remote_nvme =
        name.starts_with("nvme") && controllers.any(|it| fs::canonicalize(it.path()).is_ok_and(is_fabric));
    !is_iscsi
        && !is_remote_nvme
        && !["dm-", "md", "loop", "nbd", "rbd", "drbd"].iter().any(|kind| name.starts_with(kind))
}

/// The disk of a partition, or `None` if `device` is a disk itself.
#[must_use]
pub fn disk_of(device: &Path) -> Option<&Path> {
    device.join("partition").exists().then(|| device.parent()).flatten()
}

/// Finds a partition by its name in the partition table.
pub fn partition(disk: &Path, name: &str) -> io::Result<Option<PathBuf>> {
    for entry in fs::read_dir(disk)? {
        let path = entry?.path();
        if partition_name(&path).as_deref() == Some(name) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// The bytes of each partition that the kernel has found on a disk.
pub fn ranges(disk: &Path) -> io::Result<Vec<Range<u64>>> {
    partitions(disk)?.iter().map(|partition| range(partition)).collect()
}

pub fn range(partition: &Path) -> io::Result<Range<u64>> {
    let read = |name: &str| {
        let text = fs::read_to_string(partition.join(name))?;
        // Also on disks with larger sectors.
        text.trim().parse::<u64>().map(|sectors| sectors.saturating_mul(512)).map_err(io::Error::other)
    };
    let start = read("start")?;
    Ok(start..start.saturating_add(read("size")?))
}

/// The partitions of a disk.
pub fn partitions(disk: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(disk)?.map(|entry| Ok(entry?.path()));
    paths.filter(|path| path.as_ref().map_or(true, |path| path.join("partition").exists())).collect()
}

#[must_use]
pub fn partition_name(device: &Path) -> Option<String> {
    let uevent = fs::read_to_string(device.join("uevent")).ok()?;
    let added = || fs::read_to_string(Path::new(PARTITION_NAMES).join(device.file_name()?)).ok();
    uevent.lines().find_map(|line| line.strip_prefix("PARTNAME=")).map(str::to_owned).or_else(added)
}

/// Whether a partition begins with the boot sector of a FAT file system.
pub fn has_boot_sector(partition: &Path) -> io::Result<bool> {
    let mut sector = [0; 512];
    File::open(node(partition))?.read_exact(&mut sector)?;
    Ok(sector.ends_with(&[0x55, 0xaa]))
}

/// The device's path in /dev.
#[must_use]
pub fn node(device: &Path) -> PathBuf {
    Path::new("/dev").join(device.file_name().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_found_by_name_and_know_their_disk() {
        let directory = tempfile::tempdir().unwrap();
        let disk = directory.path().join("vda");
        for (device, name) in [("vda1", "slipway-esp"), ("vda2", "slipway-a")] {
            fs::create_dir_all(disk.join(device)).unwrap();
            fs::write(disk.join(device).join("partition"), "1\n").unwrap();
            fs::write(disk.join(device).join("start"), "2048\n").unwrap();
            fs::write(disk.join(device).join("size"), "8\n").unwrap();
            fs::write(disk.join(device).join("uevent"), format!("DEVTYPE=partition\nPARTNAME={name}\n"))
                .unwrap();
        }
        fs::write(disk.join("uevent"), "DEVTYPE=disk\n").unwrap();
        let slot = partition(&disk, "slipway-a").unwrap().unwrap();
        assert_eq!((node(&slot), disk_of(&slot)), ("/dev/vda2".into(), Some(disk.as_path())));
        assert_eq!(partition(&disk, "slipway-b").unwrap(), None);
        assert_eq!(disk_of(&disk), None);
        let range = (1 << 20)..(1 << 20) + 4096;
        assert_eq!(ranges(&disk).unwrap(), [range.clone(), range]);
    }

    #[test]
    fn a_file_system_in_memory_has_no_device() {
        assert_eq!(below(Path::new("/proc")).unwrap(), None);
    }
}
