//! The partition table of a machine that boots from its own disk.
//!
//! Images for VMs have this table, and so has a disk after an installation. Updates never change it, so the sizes leave
//! room for years. Images for real disks end after the first slot, so that writing one keeps a machine's data.

use std::io::{Read, Seek, SeekFrom, Write};

use gptman::{GPT, GPTPartitionEntry};

const MIB: u64 = 1 << 20;

/// Partitions begin at multiples of this, which suits sectors of 512 and 4096 bytes.
pub const ALIGNMENT: u64 = MIB;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Partition {
    /// Label of the partition, and of its file system.
    pub name: &'static str,
    /// GPT type, in the byte order of the disk.
    pub kind: [u8; 16],
    pub bytes: u64,
}

impl Partition {
    /// The entry in a partition table for the sectors from `start` up to `end`.
    #[must_use]
    pub fn entry(&self, guid: [u8; 16], start: u64, end: u64) -> GPTPartitionEntry {
        GPTPartitionEntry {
            partition_type_guid: self.kind,
            unique_partition_guid: guid,
            starting_lba: start,
            ending_lba: end.saturating_sub(1),
            attribute_bits: 0,
            partition_name: self.name.into(),
        }
    }
}

/// EFI system partition: c12a7328-f81f-11d2-ba4b-00a0c93ec93b.
const ESP_TYPE: [u8; 16] =
    [0x28, 0x73, 0x2a, 0xc1, 0x1f, 0xf8, 0xd2, 0x11, 0xba, 0x4b, 0x00, 0xa0, 0xc9, 0x3e, 0xc9, 0x3b];
/// Linux file system data: 0fc63daf-8483-4772-8e79-3d69d8477de4.
pub const LINUX_DATA: [u8; 16] =
    [0xaf, 0x3d, 0xc6, 0x0f, 0x83, 0x84, 0x72, 0x47, 0x8e, 0x79, 0x3d, 0x69, 0xd8, 0x47, 0x7d, 0xe4];
/// A slot: 5c3a8f0e-2d71-4b64-9a1c-7e05d2b86f43.
const SLOT_TYPE: [u8; 16] =
    [0x0e, 0x8f, 0x3a, 0x5c, 0x71, 0x2d, 0x64, 0x4b, 0x9a, 0x1c, 0x7e, 0x05, 0xd2, 0xb8, 0x6f, 0x43];

/// The boot loader and the kernels.
pub const ESP: Partition = Partition { name: "slipway-esp", kind: ESP_TYPE, bytes: 512 * MIB };
/// Root file systems. An update writes the one that is not in use.
pub const SLOT_A: Partition = Partition { name: "slipway-a", kind: SLOT_TYPE, bytes: 1024 * MIB };
pub const SLOT_B: Partition = Partition { name: "slipway-b", kind: SLOT_TYPE, bytes: 1024 * MIB };
/// A copy of the disk's record. Mirrors of 0.3.0 have their superblocks in the first half.
pub const META: Partition = Partition { name: "slipway-meta", kind: LINUX_DATA, bytes: 16 * MIB };
/// Configs, keys and identities.
pub const STATE: Partition = Partition { name: "slipway-state", kind: LINUX_DATA, bytes: 64 * MIB };
/// Everything else, up to the end of the disk. The size is the minimum.
pub const DATA: Partition = Partition { name: "slipway-data", kind: LINUX_DATA, bytes: 256 * MIB };

/// In the order of their numbers and places.
pub const PARTITIONS: [Partition; 6] = [ESP, SLOT_A, SLOT_B, META, STATE, DATA];

/// The size of a VM's image, and the smallest disk that a machine can boot from.
pub const DISK_BYTES: u64 = {
    let mut sum = 2 * ALIGNMENT;
    let mut index = 0;
    while index < PARTITIONS.len() {
        sum += PARTITIONS[index].bytes;
        index += 1;
    }
    sum
};

/// The size of an image for real disks. Its last MiB has the backup of its table: firmware would write a missing one.
pub const SHORT_IMAGE_BYTES: u64 = 2 * ALIGNMENT + ESP.bytes + SLOT_A.bytes;

/// Place of the marker: behind the partition table, before the first partition.
pub const MARKER_AT: u64 = 512 << 10;
/// Marks an image that was never booted: STATE and DATA are not formatted. The disk GUID of the image follows.
pub const IMAGE_MARKER: &[u8; 48] = b"slipway disk image; it was never booted. No data";

/// Place of the kernel arguments with which an installed machine requests a config after a reset.
pub const ARGUMENTS_AT: u64 = MARKER_AT + 2048;

/// GUIDs of the disk and of each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guids {
    pub disk: [u8; 16],
    pub partitions: [[u8; 16]; PARTITIONS.len()],
}

/// First byte of a partition.
#[must_use]
pub fn start(partition: &Partition) -> u64 {
    let before = PARTITIONS.iter().take_while(|other| other.name != partition.name);
    before.fold(ALIGNMENT, |at, other| at.saturating_add(other.bytes))
}

/// Writes the protective MBR. A BIOS that starts this disk continues with its next device, until a boot loader is written.
///
/// # Errors
/// If writing fails.
pub fn write_protective_mbr<D: Write + Seek>(disk: &mut D, sector_size: u64) -> Result<(), gptman::Error> {
    /// `int 0x18` reports to the BIOS that the boot has failed, and `jmp` stops a BIOS that returns.
    const BOOT_CODE: [u8; 4] = [0xcd, 0x18, 0xeb, 0xfe];
    GPT::write_protective_mbr_into(disk, sector_size)?;
    disk.rewind()?;
    Ok(disk.write_all(&BOOT_CODE)?)
}

/// Writes the partition table of a new disk image, and its marker.
///
/// # Errors
/// If the disk is smaller than [`DISK_BYTES`], or writing fails.
pub fn write_table<D: Read + Write + Seek>(
    disk: &mut D,
    sector_size: u64,
    guids: &Guids,
) -> Result<(), gptman::Error> {
    let table = table(disk, sector_size, guids)?;
    write_image(disk, table, guids)
}

/// The same for an image of [`SHORT_IMAGE_BYTES`].
///
/// # Errors
/// If the disk is smaller, or writing fails.
pub fn write_short_table<D: Read + Write + Seek>(
    disk: &mut D,
    sector_size: u64,
    guids: &Guids,
) -> Result<(), gptman::Error> {
    let table = table_of(disk, sector_size, guids, &[ESP, SLOT_A])?;
    write_image(disk, table, guids)
}

fn write_image<D: Write + Seek>(disk: &mut D, mut table: GPT, guids: &Guids) -> Result<(), gptman::Error> {
    let sector_size = table.sector_size;
    write_protective_mbr(disk, sector_size)?;
    table.write_into(disk)?;
    disk.seek(SeekFrom::Start(MARKER_AT))?;
    disk.write_all(IMAGE_MARKER)?;
    Ok(disk.write_all(&guids.disk)?)
}

/// The partition table for a disk of this size. DATA takes the rest.
///
/// # Errors
/// If the disk is smaller than [`DISK_BYTES`].
pub fn table<D: Read + Seek>(disk: &mut D, sector_size: u64, guids: &Guids) -> Result<GPT, gptman::Error> {
    table_of(disk, sector_size, guids, &PARTITIONS)
}

fn table_of<D: Read + Seek>(
    disk: &mut D,
    sector_size: u64,
    guids: &Guids,
    partitions: &[Partition],
) -> Result<GPT, gptman::Error> {
    let mut table = GPT::new_from(disk, sector_size, guids.disk)?;
    table.align = ALIGNMENT / sector_size;
    table.header.first_usable_lba = table.align;
    let end = (table.header.last_usable_lba + 1) / table.align * table.align;
    for ((partition, guid), number) in partitions.iter().zip(guids.partitions).zip(1..) {
        let start = start(partition) / sector_size;
        let next = start + partition.bytes / sector_size;
        if next > end {
            return Err(gptman::Error::NoSpaceLeft);
        }
        let next = if *partition == DATA { end } else { next };
        table[number] = partition.entry(guid, start, next);
    }
    Ok(table)
}

/// Whether a disk has the partition with this GUID.
pub fn has_partition<D: Read + Seek>(disk: &mut D, guid: &[u8; 16]) -> bool {
    GPT::find_from(disk).is_ok_and(|table| {
        table.iter().any(|(_, entry)| entry.is_used() && entry.unique_partition_guid == *guid)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    const GUIDS: Guids =
        Guids { disk: [1; 16], partitions: [[2; 16], [3; 16], [4; 16], [5; 16], [6; 16], [7; 16]] };

    #[test]
    fn data_takes_the_rest_of_the_disk() {
        for (sector_size, bytes) in [(512, DISK_BYTES), (4096, DISK_BYTES), (512, DISK_BYTES + 5 * MIB + 512)]
        {
            let mut disk = tempfile::tempfile().unwrap();
            disk.set_len(bytes).unwrap();
            write_table(&mut disk, sector_size, &GUIDS).unwrap();
            let table = GPT::find_from(&mut disk).unwrap();
            let found: Vec<_> = table.iter().filter(|(_, entry)| entry.is_used()).collect();
            assert_eq!(found.len(), PARTITIONS.len());
            for (partition, (_, entry)) in PARTITIONS.iter().zip(&found) {
                assert_eq!(entry.partition_name.as_str(), partition.name);
                assert_eq!(entry.starting_lba * sector_size, start(partition));
            }
            assert!(has_partition(&mut disk, &GUIDS.partitions[0]) && !has_partition(&mut disk, &[0; 16]));
            let (_, data) = found[5];
            assert_eq!((data.ending_lba + 1) * sector_size, (bytes / MIB - 1) * MIB);
        }
    }

    #[test]
    fn a_disk_that_is_too_small_is_refused() {
        let mut disk = Cursor::new(vec![0; 4 << 20]);
        assert!(write_table(&mut disk, 512, &GUIDS).is_err());
    }
}
