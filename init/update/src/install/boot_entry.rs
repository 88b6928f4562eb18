//! The firmware's boot entry for an installed disk: a variable `Boot####`, whose number is the first in `BootOrder`.
//!
//! Firmware puts a new disk at the end of its boot order. Without an entry, a machine that boots from the network first would
//! never start from its disk.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Seek};
use std::path::Path;

use gptman::GPT;
use image_format::disk::ESP;
use machine_config::Arch;

use crate::efi::{self, GLOBAL};

/// The entry's name in the firmware's menu. A machine has one entry of each name, also after another installation.
pub(super) const TITLE: &str = "Slipway";

/// A partition as in its disk's table, and the name of its entry.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Partition {
    title: String,
    number: u32,
    first_sector: u64,
    sectors: u64,
    guid: [u8; 16],
}

/// The variables to write, besides those that exist.
#[derive(Debug, PartialEq, Eq)]
struct Change {
    entry: Option<(u16, Vec<u8>)>,
    order: Option<Vec<u16>>,
}

/// Lets the firmware start the boot loader on `disk` first. A BIOS has no such setting.
pub(super) fn add(disk: &mut (impl Read + Seek), title: &str) -> io::Result<()> {
    efi::with_variables(|directory| write(directory, &esp_of(disk, title)?)).map(drop)
}

fn esp_of(disk: &mut (impl Read + Seek), title: &str) -> io::Result<Partition> {
    let table = GPT::find_from(disk).map_err(io::Error::other)?;
    let found = table.iter().find(|(_, entry)| entry.partition_name.as_str() == ESP.name);
    let (number, entry) =
        found.ok_or_else(|| io::Error::other(format!("the disk has no partition {}", ESP.name)))?;
    let sectors = entry.size().map_err(io::Error::other)?;
    Ok(Partition {
        title: title.to_owned(),
        number,
        first_sector: entry.starting_lba,
        sectors,
        guid: entry.unique_partition_guid,
    })
}

fn write(directory: &Path, partition: &Partition) -> io::Result<()> {
    let Change { entry, order } = plan(&entries(directory)?, &order(directory)?, load_option(partition))?;
    if let Some((number, option)) = entry {
        set(directory, &format!("Boot{number:04X}"), &option)?;
    }
    match order {
        Some(order) => {
            let value: Vec<u8> = order.into_iter().flat_map(u16::to_le_bytes).collect();
            set(directory, "BootOrder", &value)
        }
        None => Ok(()),
    }
}

/// Keeps all other entries, and their order.
fn plan(entries: &BTreeMap<u16, Vec<u8>>, order: &[u16], option: Vec<u8>) -> io::Result<Change> {
    let own = entries.iter().find(|(_, other)| title(other).eq(title(&option)));
    let free = || (0..=u16::MAX).find(|number| !entries.contains_key(number));
    let number = own.map(|(number, _)| *number).or_else(free);
    let number = number.ok_or_else(|| io::Error::other("all numbers of boot entries are in use"))?;
    let mut wanted = vec![number];
    wanted.extend(order.iter().filter(|other| **other != number));
    Ok(Change {
        entry: (entries.get(&number) != Some(&option)).then_some((number, option)),
        order: (wanted != order).then_some(wanted),
    })
}

/// The value of a `Boot####` variable: `EFI_LOAD_OPTION` with a device path to the boot loader.
fn load_option(partition: &Partition) -> Vec<u8> {
    const ACTIVE: u32 = 1;
    const MEDIA: u8 = 4;
    let Partition { title, number, first_sector, sectors, guid } = partition;
    let mut drive = Vec::new();
    drive.extend(number.to_le_bytes());
    drive.extend(first_sector.to_le_bytes());
    drive.extend(sectors.to_le_bytes());
    drive.extend(guid);
    // The disk has a GPT, which identifies partitions by GUID.
    drive.extend([2, 2]);
    let file = utf16(&format!("\\{}", Arch::NATIVE.boot_loader().replace('/', "\\")));
    let path = [node(MEDIA, 1, &drive), node(MEDIA, 4, &file), node(0x7f, 0xff, &[])].concat();
    let mut option = ACTIVE.to_le_bytes().to_vec();
    option.extend(u16::try_from(path.len()).unwrap_or(u16::MAX).to_le_bytes());
    option.extend(utf16(title));
    option.extend(path);
    option
}

/// A node of a device path.
fn node(kind: u8, subtype: u8, data: &[u8]) -> Vec<u8> {
    let length = u16::try_from(data.len().saturating_add(4)).unwrap_or(u16::MAX);
    [&[kind, subtype][..], &length.to_le_bytes(), data].concat()
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect()
}

fn title(option: &[u8]) -> impl Iterator<Item = &[u8]> {
    option.chunks(2).skip(3).take_while(|unit| *unit != [0, 0])
}

/// The values of all `Boot####` variables by number.
fn entries(directory: &Path) -> io::Result<BTreeMap<u16, Vec<u8>>> {
    let mut entries = BTreeMap::new();
    for file in fs::read_dir(directory)? {
        let name = file?.file_name();
        let number =
            name.to_str().and_then(|name| name.strip_suffix(GLOBAL)?.strip_prefix("Boot")?.strip_suffix('-'));
        let number =
            number.filter(|digits| digits.len() == 4).and_then(|digits| u16::from_str_radix(digits, 16).ok());
        if let Some(number) = number {
            entries.insert(number, get(directory, &format!("Boot{number:04X}"))?);
        }
    }
    Ok(entries)
}

fn order(directory: &Path) -> io::Result<Vec<u16>> {
    let value = get(directory, "BootOrder")?;
    Ok(value.as_chunks().0.iter().copied().map(u16::from_le_bytes).collect())
}

fn get(directory: &Path, name: &str) -> io::Result<Vec<u8>> {
    efi::get(&efi::path(directory, name, GLOBAL))
}

fn set(directory: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    efi::set(&efi::path(directory, name, GLOBAL), value)
}

#[cfg(test)]
mod tests {
    use image_format::disk::{self, DISK_BYTES, Guids, PARTITIONS};

    use super::*;

    fn installed(guid: u8) -> Partition {
        Partition {
            title: TITLE.to_owned(),
            number: 1,
            first_sector: 2048,
            sectors: 1 << 20,
            guid: [guid; 16],
        }
    }

    /// A firmware with a NIC and a disk.
    fn firmware() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, value) in [
            ("Boot0000", &b"\x01\0\0\0\0\0N\0\0\0"[..]),
            ("Boot0002", b"\x01\0\0\0\0\0D\0\0\0"),
            ("BootOrder", &[0, 0, 2, 0]),
            ("BootCurrent", &[0, 0]),
            ("Boot0001-of-another-vendor", &[0]),
        ] {
            set(directory.path(), name, value).unwrap();
        }
        directory
    }

    #[test]
    fn an_installed_disk_is_first_in_the_boot_order_and_other_entries_stay() {
        let firmware = firmware();
        let before = entries(firmware.path()).unwrap();
        write(firmware.path(), &installed(7)).unwrap();
        let mut after = entries(firmware.path()).unwrap();
        assert_eq!(after.remove(&1), Some(load_option(&installed(7))));
        assert_eq!(after, before);
        assert_eq!(order(firmware.path()).unwrap(), [1, 0, 2]);
    }

    #[test]
    fn another_installation_replaces_the_entry_and_an_equal_one_writes_nothing() {
        let firmware = firmware();
        write(firmware.path(), &installed(7)).unwrap();
        write(firmware.path(), &installed(8)).unwrap();
        let entries = entries(firmware.path()).unwrap();
        assert_eq!(entries.len(), 3);
        assert_eq!(entries[&1], load_option(&installed(8)));
        let order = order(firmware.path()).unwrap();
        let again = plan(&entries, &order, load_option(&installed(8))).unwrap();
        assert_eq!(again, Change { entry: None, order: None });
    }

    #[test]
    fn a_firmware_without_a_boot_order_gets_one() {
        let firmware = tempfile::tempdir().unwrap();
        write(firmware.path(), &installed(7)).unwrap();
        assert_eq!(order(firmware.path()).unwrap(), [0]);
    }

    #[test]
    fn the_entry_names_the_partition_and_the_boot_loader() {
        let mut disk = tempfile::tempfile().unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        let partitions: [[u8; 16]; PARTITIONS.len()] = std::array::from_fn(|at| [at as u8 + 7; 16]);
        disk::write_table(&mut disk, 4096, &Guids { disk: [1; 16], partitions }).unwrap();
        let found = esp_of(&mut disk, TITLE).unwrap();
        assert_eq!(
            found,
            Partition {
                title: TITLE.to_owned(),
                number: 1,
                first_sector: 256,
                sectors: ESP.bytes / 4096,
                guid: [7; 16]
            }
        );

        let option = load_option(&found);
        let (header, path) = option.split_at(6 + 2 * (TITLE.len() + 1));
        assert_eq!(header[..6], [1, 0, 0, 0, u8::try_from(path.len()).unwrap(), 0]);
        // HD(1,GPT,…,0x100,0x20000)
        assert_eq!(path[..24], [4, 1, 42, 0, 1, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0]);
        assert_eq!((&path[24..40], &path[40..42]), (&[7; 16][..], &[2, 2][..]));
        let file = utf16("\\EFI\\BOOT\\BOOTX64.EFI");
        assert_eq!(path[42..], [&[4, 4, 48, 0][..], &file, &[0x7f, 0xff, 4, 0]].concat());
    }
}
