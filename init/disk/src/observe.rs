//! Lists disks, their owners and their users.

use std::fs::{self, File, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use image_format::disk::STATE;
use machine_config::MachineConfig;
use node_common::{disks, mounts};
use node_sys::block;

use super::choice::{Disk, Owner};
use super::content::{self, Content};
use super::system_disks::SystemDisks;
use super::{StorageError, device, find_partition};
use crate::Host;

/// The disk that the system runs from. `None` for a medium, and for a slot that is a disk of its own.
pub fn booted_disk() -> Result<Option<PathBuf>, StorageError> {
    Ok(booted_slot()?.as_deref().and_then(disks::disk_of).map(disks::node))
}

/// Its directory in sysfs. On a mirror, the system later reads from two slots.
pub fn booted_slot() -> Result<Option<PathBuf>, StorageError> {
    let root = Path::new("/");
    match SystemDisks::load()?.slot {
        None => disks::below(root).map_err(device("finding the device of", root)),
        slot => Ok(slot),
    }
}

/// Lists disks that can be written to.
pub(crate) fn list_disks() -> Vec<Disk> {
    let Ok(entries) = fs::read_dir("/sys/block") else { return Vec::new() };
    let mut disks = Vec::new();
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_virtual = ["ram", "zram", "sr", "fd"].iter().any(|kind| name.starts_with(kind));
        if is_virtual || !disks::is_local(&entry.path()) || attribute(&entry.path(), &["ro"]) == "1" {
            continue;
        }
        match inspect(&Path::new("/dev").join(&name), &entry.path()) {
            Ok(disk) => disks.extend(disk),
            Err(error) => tracing::warn!(%error, "ignoring an unreadable disk"),
        }
    }
    disks.sort_by(|a, b| a.path.cmp(&b.path));
    disks
}

/// Finds the owners of disks with STATE. `new` is the config that a new machine would accept.
pub(crate) fn find_owners(host: &Host, disks: &mut [Disk], new: Option<&MachineConfig>) {
    for disk in disks.iter_mut().filter(|disk| disk.content == Content::Slipway) {
        let state = find_partition(&disk.path, STATE.name);
        disk.owner = match state.ok().and_then(|state| (host.owner)(&state, new)) {
            None => Owner::Unknown,
            Some((_, true)) => Owner::This,
            Some((binding, false)) => {
                Owner::Other(format!("{} of cluster {}", binding.machine, binding.cluster))
            }
        };
    }
}

/// The directory of a disk in sysfs.
pub fn sysfs(disk: &Path) -> PathBuf {
    Path::new("/sys/block").join(disk.file_name().unwrap_or_default())
}

/// Returns `None` for a drive without a medium.
fn inspect(path: &Path, sysfs: &Path) -> Result<Option<Disk>, StorageError> {
    let mut file = File::open(path).map_err(device("opening", path))?;
    let bytes = block::size(&file).map_err(device("reading the size of", path))?;
    if bytes == 0 {
        return Ok(None);
    }
    let content = content::read(&mut file, bytes).map_err(device("reading", path))?;
    Ok(Some(Disk {
        path: path.to_owned(),
        bytes,
        serial: serial(sysfs),
        model: model(sysfs),
        wwid: wwid(sysfs),
        content,
        owner: Owner::Unknown,
    }))
}

/// What uses a disk, or one of its partitions: a mount, swap space, or a device that is built on it.
pub(crate) fn user(sysfs: &Path) -> Option<String> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let (mountinfo, swaps) = (read("/proc/self/mountinfo"), read("/proc/swaps"));
    let partitions = disks::partitions(sysfs).unwrap_or_default();
    [sysfs.to_owned()].iter().chain(&partitions).find_map(|device| {
        let node = disks::node(device).display().to_string();
        if let Some(target) = mounts::target(&mountinfo, &attribute(device, &["dev"])) {
            return Some(format!("{node} is mounted at {}", target.display()));
        }
        let mut holders = fs::read_dir(device.join("holders")).ok()?.flatten();
        if let Some(holder) = holders.next() {
            return Some(format!("{node} is a part of {}", holder.file_name().to_string_lossy()));
        }
        let is_swap = swaps.lines().any(|line| line.split_whitespace().next() == Some(&node));
        is_swap.then(|| format!("{node} is swap space"))
    })
}

/// The process or loop device that has a disk or one of its partitions open. Pods can use a disk without mounting it.
pub(crate) fn opener(sysfs: &Path) -> Option<String> {
    let partitions = disks::partitions(sysfs).unwrap_or_default();
    let nodes = [sysfs.to_owned()].into_iter().chain(partitions).map(|device| disks::node(&device));
    let numbers: Vec<u64> = nodes.filter_map(|node| Some(fs::metadata(node).ok()?.rdev())).collect();
    let is_disk = |found: Metadata| found.file_type().is_block_device() && numbers.contains(&found.rdev());
    let mut loops = fs::read_dir("/sys/block").ok()?.flatten();
    let backs = |path: &Path| fs::metadata(attribute(path, &["loop/backing_file"])).is_ok_and(is_disk);
    if let Some(found) = loops.find(|entry| backs(&entry.path())) {
        return Some(format!("it is a part of {}", found.file_name().to_string_lossy()));
    }
    let own = std::process::id().to_string();
    fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
        let (path, pid) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if pid == own || !pid.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let mut files = fs::read_dir(path.join("fd")).ok()?.flatten();
        files.any(|file| fs::metadata(file.path()).is_ok_and(is_disk)).then(|| {
            let name = fs::read_to_string(path.join("comm")).unwrap_or_default();
            format!("the process {} ({pid}) has it open", name.trim())
        })
    })
}

/// SATA disks report the whole name only in a page with ATA's own information.
fn model(sysfs: &Path) -> String {
    let page = fs::read(sysfs.join("device/vpd_pg89")).unwrap_or_default();
    // IDENTIFY DEVICE begins at byte 60, and has the model in the words 27 to 46.
    let swapped =
        page.get(60 + 54..60 + 94).unwrap_or_default().chunks_exact(2).flat_map(|word| word.iter().rev());
    let name = String::from_utf8_lossy(&swapped.copied().collect::<Vec<u8>>()).trim().to_owned();
    if name.is_empty() { attribute(sysfs, &["device/model", "device/name"]) } else { name }
}

fn wwid(sysfs: &Path) -> String {
    match attribute(sysfs, &["wwid", "device/wwid"]) {
        wwid if wwid.is_empty() => {
            let page = fs::read(sysfs.join("device/vpd_pg83")).unwrap_or_default();
            name_of_unit(page.get(4..).unwrap_or_default()).unwrap_or_default()
        }
        wwid => wwid,
    }
}

/// The first text among the designators of a SCSI disk: the code set, the type, a reserved byte, the length, and the text.
fn name_of_unit(mut designators: &[u8]) -> Option<String> {
    while let Some(([code, kind, _, length], rest)) = designators.split_first_chunk() {
        let (text, others) = rest.split_at_checked(usize::from(*length))?;
        if (code & 0xf, kind & 0xf) == (2, 0) {
            return Some(String::from_utf8_lossy(text).trim().to_owned());
        }
        designators = others;
    }
    None
}

fn serial(sysfs: &Path) -> String {
    match attribute(sysfs, &["serial", "device/serial"]) {
        // SCSI and SATA disks have a page of vital product data: a header of four bytes, then the text.
        serial if serial.is_empty() => {
            let page = fs::read(sysfs.join("device/vpd_pg80")).unwrap_or_default();
            String::from_utf8_lossy(page.get(4..).unwrap_or_default()).trim().to_owned()
        }
        serial => serial,
    }
}

/// Reads the first of these sysfs files that exists.
fn attribute(directory: &Path, names: &[&str]) -> String {
    let read = |name: &&str| fs::read_to_string(directory.join(name)).ok();
    names.iter().find_map(read).unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_numbers_are_read_for_virtio_nvme_and_sata() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::create_dir(path.join("device")).unwrap();
        assert_eq!(serial(path), "");
        fs::write(path.join("device/vpd_pg80"), b"\0\x80\0\x14            QM00001 ").unwrap();
        assert_eq!(serial(path), "QM00001");
        fs::write(path.join("device/serial"), "S4EWNX0M  \n").unwrap();
        assert_eq!(serial(path), "S4EWNX0M");
    }

    #[test]
    fn a_sata_disk_has_its_whole_name_and_a_scsi_disk_without_a_serial_number_a_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::create_dir(path.join("device")).unwrap();
        fs::write(path.join("device/model"), "Samsung SSD 860 \n").unwrap();
        assert_eq!((model(path), wwid(path)), ("Samsung SSD 860".to_owned(), String::new()));
        let mut page = vec![0; 572];
        page[114..154].copy_from_slice(b"aSsmnu gSS D68 0VE O05G0 B              ");
        fs::write(path.join("device/vpd_pg89"), page).unwrap();
        assert_eq!(model(path), "Samsung SSD 860 EVO 500GB");
        fs::write(path.join("device/vpd_pg83"), b"\0\x83\0\x0f\x02\x00\x00\x0bdrive-scsi0").unwrap();
        assert_eq!(wwid(path), "drive-scsi0");
    }

    #[test]
    fn a_device_that_does_not_exist_has_no_user() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(opener(directory.path()), None);
        assert_eq!(user(directory.path()), None);
    }
}
