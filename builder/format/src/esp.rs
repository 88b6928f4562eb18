//! The EFI system partition: a FAT file system with systemd-boot, unified kernel images, and the files of GRUB for BIOS.
//!
//! Disk images and installations have the same files at the same paths.

use std::io::{self, Read, Seek, SeekFrom, Write};

use fatfs::{Date, DateTime, FatType, FileSystem, FormatVolumeOptions, FsOptions, Time, TimeProvider};

use crate::bios;
use crate::boot_entries::DIRECTORY;
use crate::kernel_name::{KernelName, KernelState};

#[cfg(test)]
pub(crate) const LOADER: &str = "EFI/BOOT/BOOTX64.EFI";
const LOADER_CONFIG: &str = "loader/loader.conf";
/// Boots the newest kernel without a menu, which holding a key still opens.
const LOADER_CONFIG_TEXT: &str = "timeout 0\neditor no\n";

/// The size of a volume for files of `bytes` together, which leaves room for tables.
#[must_use]
pub fn size_for(bytes: u64) -> u64 {
    const MIB: u64 = 1 << 20;
    // FAT32 has at least 65525 clusters.
    (bytes + bytes / 32 + 4 * MIB).next_multiple_of(MIB).max(36 * MIB)
}

/// Formats `volume` and writes what a disk needs to boot: a unified kernel image, `loaders` by path, and GRUB's files.
///
/// # Errors
/// As for [`write`] and [`bios::kernel_file`].
pub fn write_system<V: Read + Write + Seek>(
    volume: &mut V,
    sector_size: u16,
    loaders: &mut [(&str, impl Read)],
    generation: u64,
    image: &mut (impl Read + Seek),
    volume_id: u32,
) -> io::Result<()> {
    let kernel_file = bios::kernel_file(image)?;
    image.rewind()?;
    let kernel = format!("{DIRECTORY}/{}", KernelName { generation, state: KernelState::Good });
    let kernel_file_path = format!("{}/{}", bios::DIRECTORY, bios::kernel_file_name(generation));
    let rest: [(&str, &mut dyn Read); 4] = [
        (&kernel, image),
        (LOADER_CONFIG, &mut LOADER_CONFIG_TEXT.as_bytes()),
        (bios::CONFIG, &mut bios::CONFIG_TEXT.as_bytes()),
        (&kernel_file_path, &mut &kernel_file[..]),
    ];
    let loaders = loaders.iter_mut().map(|(path, contents)| (*path, contents as &mut dyn Read));
    let mut files = Vec::from_iter(loaders.chain(rest));
    write(volume, sector_size, &mut files, volume_id)
}

/// Formats `volume` and writes `files`, given by path and contents. Equal arguments give equal bytes.
///
/// `sector_size` is the disk's: Linux refuses a file system with smaller sectors.
///
/// # Errors
/// If reading or writing fails, or the files do not fit.
pub fn write<V: Read + Write + Seek>(
    volume: &mut V,
    sector_size: u16,
    files: &mut [(&str, &mut dyn Read)],
    volume_id: u32,
) -> io::Result<()> {
    volume.rewind()?;
    let options = FormatVolumeOptions::new()
        .bytes_per_sector(sector_size)
        .fat_type(FatType::Fat32)
        .volume_label(*b"SLIPWAY-ESP")
        .volume_id(volume_id);
    fatfs::format_volume(&mut *volume, options)?;
    let system = FileSystem::new(&mut *volume, FsOptions::new().time_provider(&FixedTime))?;
    // Counts the free clusters, to store their number.
    system.stats()?;
    for (path, contents) in files {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("writing {path}: {error}"));
        add(&system, path, contents).map_err(named)?;
    }
    system.unmount()?;
    correct_directories(volume)?;
    volume.flush()
}

fn add<V: Read + Write + Seek>(
    system: &FileSystem<V>,
    path: &str,
    contents: &mut dyn Read,
) -> io::Result<()> {
    let root = system.root_dir();
    for (end, _) in path.match_indices('/') {
        root.create_dir(path.get(..end).unwrap_or_default())?;
    }
    let mut file = root.create_file(path)?;
    io::copy(contents, &mut file)?;
    file.flush()
}

/// Corrects `.` and `..`, to which fatfs gives long names, and a number for the root directory: fsck.vfat refuses both.
fn correct_directories<V: Read + Write + Seek>(volume: &mut V) -> io::Result<()> {
    const ENTRY: usize = 32;
    const DELETED: u8 = 0xe5;
    let mut boot_sector = [0; 48];
    volume.rewind()?;
    volume.read_exact(&mut boot_sector)?;
    let field = |at, length| number(&boot_sector, at, length);
    let (sector_size, root) = (field(11, 2), field(44, 4));
    let cluster_size = sector_size * field(13, 1);
    let first_cluster = sector_size * (field(14, 2) + field(16, 1) * field(36, 4));
    let mut directories = vec![root];
    while let Some(directory) = directories.pop() {
        let at = SeekFrom::Start(first_cluster + directory.saturating_sub(2) * cluster_size);
        let mut entries = Vec::new();
        volume.seek(at)?;
        (&mut *volume).take(cluster_size).read_to_end(&mut entries)?;
        if directory != root && entries.len() > 4 * ENTRY {
            // Their order is: long name, `.`, long name, `..`.
            entries.drain(2 * ENTRY..3 * ENTRY);
            entries.drain(..ENTRY);
            entries.extend([DELETED; 2 * ENTRY]);
            if let Some(parent) = entries.get_mut(ENTRY..2 * ENTRY)
                && first_cluster_of(parent) == root
            {
                parent[20..22].fill(0);
                parent[26..28].fill(0);
            }
            volume.seek(at)?;
            volume.write_all(&entries)?;
        }
        let is_directory =
            |entry: &&[u8]| entry[11] == IS_DIRECTORY && !matches!(entry[0], 0 | DELETED | b'.');
        directories.extend(entries.chunks_exact(ENTRY).filter(is_directory).map(first_cluster_of));
    }
    Ok(())
}

/// Attribute of directories.
const IS_DIRECTORY: u8 = 0x10;

fn first_cluster_of(entry: &[u8]) -> u64 {
    number(entry, 20, 2) << 16 | number(entry, 26, 2)
}

/// A little-endian number.
pub(crate) fn number(bytes: &[u8], at: usize, length: usize) -> u64 {
    bytes.iter().skip(at).take(length).rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// The first time that FAT can store, for all files.
#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn get_current_date(&self) -> Date {
        Date { year: 1980, month: 1, day: 1 }
    }

    fn get_current_date_time(&self) -> DateTime {
        DateTime { date: self.get_current_date(), time: Time { hour: 0, min: 0, sec: 0, millis: 0 } }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    const KERNEL: &str = "EFI/Linux/slipway-0000000001.efi";

    fn volume(sector_size: u16, kernel: &[u8]) -> io::Result<Vec<u8>> {
        // Old contents, as on a disk that was in use.
        let mut volume = Cursor::new(vec![0xa5; usize::from(sector_size) * 80_000]);
        let (mut loader, mut kernel, mut config) = (&b"loader"[..], kernel, LOADER_CONFIG_TEXT.as_bytes());
        let mut files: [(&str, &mut dyn Read); 3] =
            [(LOADER, &mut loader), (KERNEL, &mut kernel), (LOADER_CONFIG, &mut config)];
        write(&mut volume, sector_size, &mut files, 0x1234_5678)?;
        Ok(volume.into_inner())
    }

    #[test]
    fn files_read_back_from_disks_with_small_and_large_sectors() {
        let kernel: Vec<u8> = (0..3_000_001_u32).map(|at| (at % 251) as u8).collect();
        for sector_size in [512, 4096] {
            let written = volume(sector_size, &kernel).unwrap();
            assert!(written == volume(sector_size, &kernel).unwrap(), "equal files give equal bytes");
            let system = FileSystem::new(Cursor::new(written), FsOptions::new()).unwrap();
            let mut found = Vec::new();
            let mut file = system.root_dir().open_file(KERNEL).unwrap();
            file.read_to_end(&mut found).unwrap();
            assert!(found == kernel);
            assert_eq!(system.volume_id(), 0x1234_5678);
        }
    }

    #[test]
    fn a_file_that_does_not_fit_is_named() {
        let error = volume(512, &vec![1; 41 << 20]).unwrap_err().to_string();
        assert!(error.starts_with(&format!("writing {KERNEL}: ")), "{error}");
    }
}
