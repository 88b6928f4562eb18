//! The boot loader for BIOS: GRUB, before the first partition, and its files on the boot partition.
//!
//! GRUB starts the same unified kernel images as systemd-boot, in the same order. Each has a small file with the places of
//! its parts, because GRUB cannot read the format. GRUB also counts boots there: see `grub.cfg`.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;

use crate::boot_entries::os_release_field;
use crate::disk::MARKER_AT;
use crate::uki;

/// The directory of GRUB's files on the boot partition. Disks that only UEFI can boot have none.
pub const DIRECTORY: &str = "bios";
pub const CONFIG: &str = "bios/grub.cfg";
pub const CONFIG_TEXT: &str = include_str!("grub.cfg");

const SECTOR: usize = 512;
/// The space for boot code in the first sector of a disk.
const BOOT_CODE: usize = 440;
/// The first two entries of the MBR's partition table. Each begins with its status.
const PROTECTIVE_AT: usize = 446;
const SECOND_AT: usize = 462;
const ACTIVE: u8 = 0x80;
/// Some BIOSes skip disks without an active partition, but UEFI firmware from before July 2021 ignores the GPT if the
/// protective entry is active. So the flag is on an entry of the unused type 0, which covers the first sector.
const ACTIVE_ENTRY: [u8; 16] = [ACTIVE, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0];
/// Place of GRUB's core image: behind the partition table and its spare place.
const CORE_AT: u64 = 64 << 10;

/// In GRUB's boot sector: the number of the core image's first sector, and a jump over a check.
const CORE_NUMBER: Range<usize> = 0x5c..0x64;
const DRIVE_CHECK: Range<usize> = 0x66..0x68;
/// In the core image: the number of its second sector.
const REST_NUMBER: Range<usize> = 0x1f4..0x1fc;

fn invalid(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// Makes the boot loader's file for media from GRUB's boot sector and core image, as `grub-bios-setup` would write them.
///
/// # Errors
/// If they have other sizes than expected.
pub fn loader(boot: &[u8], core: &[u8]) -> io::Result<Vec<u8>> {
    let space = MARKER_AT.saturating_sub(CORE_AT);
    if boot.len() != SECTOR || core.len() <= SECTOR || core.len() as u64 > space {
        return Err(invalid(format!("GRUB has {} and {} bytes", boot.len(), core.len())));
    }
    let mut loader = [boot, core].concat();
    let first = CORE_AT / SECTOR as u64;
    loader[CORE_NUMBER].copy_from_slice(&first.to_le_bytes());
    // On hard disks, GRUB checks the drive's number, which some BIOSes pass wrongly. NOPs replace the jump.
    loader[DRIVE_CHECK].fill(0x90);
    loader[SECTOR..][REST_NUMBER].copy_from_slice(&(first + 1).to_le_bytes());
    Ok(loader)
}

/// Reads the boot loader of a disk, in the form of [`loader`].
///
/// # Errors
/// If reading fails.
pub fn read_loader(disk: &mut (impl Read + Seek)) -> io::Result<Vec<u8>> {
    Ok([read(disk, &(0..SECTOR as u64))?, read(disk, &(CORE_AT..MARKER_AT))?].concat())
}

/// Writes GRUB's core image. The boot code must follow after a flush: it starts the core image without a check.
///
/// # Errors
/// If writing fails.
pub fn write_core(disk: &mut (impl Write + Seek), loader: &[u8]) -> io::Result<()> {
    disk.seek(SeekFrom::Start(CORE_AT))?;
    disk.write_all(loader.get(SECTOR..).unwrap_or_default())
}

/// Makes a BIOS start GRUB.
///
/// # Errors
/// If writing fails.
pub fn write_boot_code(disk: &mut (impl Write + Seek), loader: &[u8]) -> io::Result<()> {
    disk.rewind()?;
    disk.write_all(loader.get(..BOOT_CODE).unwrap_or_default())?;
    write_active_flag(disk)
}

/// Marks the disk as bootable for a BIOS, in the way that UEFI accepts. The disk has an active entry after each write.
///
/// # Errors
/// If writing fails.
pub fn write_active_flag(disk: &mut (impl Write + Seek)) -> io::Result<()> {
    disk.seek(SeekFrom::Start(SECOND_AT as u64))?;
    disk.write_all(&ACTIVE_ENTRY)?;
    disk.seek(SeekFrom::Start(PROTECTIVE_AT as u64))?;
    disk.write_all(&[0])
}

/// Whether a first sector has the active protective entry of earlier versions, and space for the flag's own entry.
#[must_use]
pub fn has_misplaced_flag(sector: &[u8]) -> bool {
    const PROTECTIVE: u8 = 0xee;
    let entry = |at: usize| sector.get(at..).and_then(<[u8]>::first_chunk::<16>);
    has_boot_code(sector)
        && matches!(entry(PROTECTIVE_AT), Some([ACTIVE, _, _, _, PROTECTIVE, ..]))
        && entry(SECOND_AT).is_some_and(|second| *second == [0; 16] || *second == ACTIVE_ENTRY)
}

/// Whether a BIOS can boot from the disk, by its first sector.
#[must_use]
pub fn has_boot_code(sector: &[u8]) -> bool {
    sector.get(CORE_NUMBER) == Some(&(CORE_AT / SECTOR as u64).to_le_bytes())
}

/// The name of a kernel's file in [`DIRECTORY`].
#[must_use]
pub fn kernel_file_name(generation: u64) -> String {
    format!("{generation:010}")
}

/// The contents of a unified kernel image's file: an environment block of GRUB, with the variables of `grub.cfg`.
///
/// # Errors
/// If reading fails, or `image` lacks a part.
pub fn kernel_file(image: &mut (impl Read + Seek)) -> io::Result<Vec<u8>> {
    const UNIT: usize = 1024;
    let head = read(image, &(0..uki::HEAD))?;
    let place =
        |name| uki::section(&head, name).ok_or_else(|| invalid(format!("the kernel has no section {name}")));
    let mut text = |name| -> io::Result<String> {
        let text = String::from_utf8(read(image, &place(name)?)?).map_err(io::Error::other)?;
        Ok(text.trim_end_matches('\0').trim().to_owned())
    };
    let (arguments, os_release) = (text(".cmdline")?, text(".osrel")?);
    let title = os_release_field(&os_release, "PRETTY_NAME").unwrap_or_default();
    let linux = sectors(&place(".linux")?);
    let initrd = [".ucode", ".initrd"].into_iter().filter_map(|name| uki::section(&head, name));
    let initrd: Vec<String> = initrd.map(|place| format!("(kernel){}", sectors(&place))).collect();
    let initrd = initrd.join(" ");
    // GRUB changes only the digit of `boots`, so a power cut cannot damage the rest.
    let mut file = format!(
        "# GRUB Environment Block\nboots=0\ntitle={title}\nlinux={linux}\ninitrd={initrd}\narguments={arguments}\n"
    )
    .into_bytes();
    file.resize(file.len().next_multiple_of(UNIT), b'#');
    Ok(file)
}

/// The first sector and the number of sectors of a part, as GRUB writes them. Sections begin at multiples of a sector.
fn sectors(place: &Range<u64>) -> String {
    let (sector, length) = (SECTOR as u64, place.end.saturating_sub(place.start));
    format!("{}+{}", place.start / sector, length.div_ceil(sector))
}

fn read(image: &mut (impl Read + Seek), place: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    image.seek(SeekFrom::Start(place.start))?;
    image.take(place.end.saturating_sub(place.start)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    #[test]
    fn a_kernels_file_says_where_grub_finds_its_parts() {
        let image = uki::with_sections(&[
            (".osrel", b"ID=slipway\nPRETTY_NAME=\"Slipway 1.0 (lb)\"\n"),
            (".cmdline", b"slipway.root=ab memmap=1M!0x6000000\0"),
            (".linux", &[1; 1025]),
            (".initrd", &[2; 512]),
            (".ucode", &[3; 10]),
        ]);
        let file = kernel_file(&mut Cursor::new(image)).unwrap();
        assert_eq!(file.len(), 1024);
        let text = String::from_utf8(file).unwrap();
        assert_eq!(
            text.trim_end_matches('#'),
            "# GRUB Environment Block\nboots=0\ntitle=Slipway 1.0 (lb)\nlinux=10+3\n\
             initrd=(kernel)14+1 (kernel)13+1\narguments=slipway.root=ab memmap=1M!0x6000000\n"
        );
    }

    #[test]
    fn a_kernel_without_a_part_is_an_error() {
        let image = uki::with_sections(&[(".osrel", b"ID=slipway"), (".cmdline", b"quiet")]);
        let error = kernel_file(&mut Cursor::new(image)).unwrap_err();
        assert_eq!(error.to_string(), "the kernel has no section .linux");
    }

    #[test]
    fn the_boot_code_leaves_the_partition_table_in_place() {
        let loader = loader(&[0xee; SECTOR], &[0xdd; 3 * SECTOR]).unwrap();
        let mut disk = Cursor::new(vec![0xa5; 1 << 20]);
        assert!(!has_boot_code(disk.get_ref()));
        write_core(&mut disk, &loader).unwrap();
        write_boot_code(&mut disk, &loader).unwrap();
        let disk = disk.into_inner();
        assert!(has_boot_code(&disk));
        let changed: Vec<usize> = (0..disk.len()).filter(|at| disk[*at] != 0xa5).collect();
        let core = CORE_AT as usize;
        let expected = (0..BOOT_CODE)
            .chain([PROTECTIVE_AT])
            .chain(SECOND_AT..SECOND_AT + 16)
            .chain(core..core + 3 * SECTOR);
        assert!(changed.into_iter().eq(expected));
        assert!(super::loader(&[0; SECTOR], &[0; 512 << 10]).is_err(), "too large for its place");
    }

    #[test]
    fn the_protective_entry_is_not_active_but_another_one_is() {
        let mut disk = Cursor::new(vec![0; 1 << 20]);
        crate::disk::write_protective_mbr(&mut disk, 512).unwrap();
        write_boot_code(&mut disk, &loader(&[0xee; SECTOR], &[0xdd; 3 * SECTOR]).unwrap()).unwrap();
        let entries = disk.get_ref()[446..510].chunks(16).map(|entry| (entry[0], entry[4]));
        assert_eq!(entries.collect::<Vec<_>>(), [(0, 0xee), (0x80, 0), (0, 0), (0, 0)]);
    }
}
