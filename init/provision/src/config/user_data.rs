//! Reads the user data that hypervisors attach to VMs: NoCloud and ConfigDrive volumes, as ISO 9660 or FAT.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::fs::FileExt;

use fatfs::{FileSystem, FsOptions};
use image_format::user_data::{CONFIG_DRIVE, NO_CLOUD};

use super::iso9660;

/// Offsets of the label in boot sectors of FAT 12 and 16, and of FAT 32.
const FAT_LABELS: [usize; 2] = [43, 71];
/// The part of a FAT volume that is read. Tools put the few files at its start.
const FAT_MAX: u64 = 4 << 20;
/// Ends the search if the clusters of a directory form a circle.
const READS_MAX: u32 = 100_000;

/// At most `limit` bytes. None for other volumes, and without user data or with some for cloud-init, as Proxmox adds
/// by default.
pub fn read(device: &File, limit: u64) -> Option<Result<Vec<u8>, String>> {
    let (path, bytes) = match iso9660::Volume::open(device) {
        Some(volume) => path_for(&volume.label).map(|path| (path, volume.read(path, limit)))?,
        None => fat_path(device).map(|path| (path, read_fat(device, path, limit)))?,
    };
    match bytes {
        Ok(bytes) if bytes.trim_ascii().first().is_none_or(|first| *first == b'#') => None,
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        bytes => Some(bytes.map_err(|error| format!("reading {path}: {error}"))),
    }
}

fn path_for(label: &str) -> Option<&'static str> {
    let label = label.trim_end_matches([' ', '\0']);
    [NO_CLOUD, CONFIG_DRIVE]
        .iter()
        .find(|kind| kind.label.eq_ignore_ascii_case(label))
        .map(|kind| kind.user_data)
}

fn fat_path(device: &File) -> Option<&'static str> {
    let mut sector = [0; 512];
    device.read_exact_at(&mut sector, 0).ok()?;
    FAT_LABELS.iter().find_map(|at| path_for(str::from_utf8(sector.get(*at..)?.get(..11)?).ok()?))
}

fn read_fat(device: &File, path: &str, limit: u64) -> io::Result<Vec<u8>> {
    let (mut copy, mut bytes) = (Vec::new(), Vec::new());
    device.take(FAT_MAX).read_to_end(&mut copy)?;
    let volume = FileSystem::new(Bounded { bytes: Cursor::new(copy), reads: READS_MAX }, FsOptions::new())?;
    volume.root_dir().open_file(path)?.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A volume that allows a number of reads, and no writes.
struct Bounded {
    bytes: Cursor<Vec<u8>>,
    reads: u32,
}

impl Read for Bounded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reads = self.reads.checked_sub(1).ok_or_else(|| io::Error::other("the volume is damaged"))?;
        self.bytes.read(buffer)
    }
}

impl io::Seek for Bounded {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        self.bytes.seek(to)
    }
}

impl io::Write for Bounded {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
