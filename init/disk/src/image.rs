//! Replaces the partition table of the disk in use. At the first boot of a disk image it gets new GUIDs, and DATA the rest of
//! the disk. Later DATA grows with the disk of a virtual machine.
//!
//! The machine runs from this disk, and Linux ignores the backup table. So the primary one is valid at any time: the
//! entries go to another place than those in use, and the header, a single sector, refers to them afterwards.

use std::io::Cursor;

use gptman::{GPT, GPTPartitionEntry};
use image_format::disk::{self, ALIGNMENT, Guids};

use super::partition::{Disk, PartitionError, forget_state, write_at};

/// Place of the disk's size in the protective MBR, in sectors.
const MBR_SECTORS: u64 = 458;
/// Usual place of the entries: behind the MBR and the header.
const FIRST_ENTRY: u64 = 2;

/// Replaces the partition table, and returns the new one. The image's marker stays until STATE and
/// DATA are formatted.
pub(super) fn adopt(
    disk: &mut impl Disk,
    size: u64,
    sector_size: u64,
    guids: &Guids,
) -> Result<GPT, PartitionError> {
    forget_state(disk)?;
    let present = GPT::read_from(disk, sector_size)?.header.partition_entry_lba;
    let table = disk::table(disk, sector_size, guids)?;
    replace(disk, size, sector_size, present, table.clone()).map(|_| table)
}

/// A partition in bytes, and its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Grown {
    pub(super) number: u32,
    pub(super) start: u64,
    pub(super) length: u64,
}

/// Less space at the end of the disk is not worth a new table.
const WORTHWHILE: u64 = 64 << 20;

/// Gives the partition `name` the space that the disk has gained behind it. Returns `None` if there is no such space.
pub(super) fn grow(
    disk: &mut impl Disk,
    size: u64,
    sector_size: u64,
    name: &str,
) -> Result<Option<Grown>, PartitionError> {
    let mut table = GPT::read_from(disk, sector_size)?;
    let align = ALIGNMENT.checked_div(sector_size).unwrap_or(1).max(1);
    let entries = u64::from(table.header.number_of_partition_entries)
        .saturating_mul(table.header.size_of_partition_entry.into())
        .div_ceil(sector_size.max(1));
    let backup = size.checked_div(sector_size).unwrap_or(0).saturating_sub(1);
    let last_usable = backup.saturating_sub(entries).saturating_sub(1);
    let end = last_usable.saturating_add(1).checked_div(align).unwrap_or(0).saturating_mul(align);
    let last = table.iter().filter(|(_, entry)| entry.is_used()).max_by_key(|(_, entry)| entry.ending_lba);
    let Some((number, data)) = last.filter(|(_, entry)| entry.partition_name.as_str() == name) else {
        return Ok(None);
    };
    let (start, old_end) = (data.starting_lba, data.ending_lba.saturating_add(1));
    if end.saturating_sub(old_end).saturating_mul(sector_size) < WORTHWHILE {
        return Ok(None);
    }
    table[number].ending_lba = end.saturating_sub(1);
    table.header.backup_lba = backup;
    table.header.last_usable_lba = last_usable;
    let present = table.header.partition_entry_lba;
    let length = replace(disk, size, sector_size, present, table)?;
    Ok(Some(Grown { number, start: start.saturating_mul(sector_size), length }))
}

/// Writes a table whose entries are at `present` in the one before. Returns the length of the last partition in bytes.
pub(super) fn replace(
    disk: &mut impl Disk,
    size: u64,
    sector_size: u64,
    present: u64,
    mut table: GPT,
) -> Result<u64, PartitionError> {
    let entries: Vec<GPTPartitionEntry> = table.iter().map(|(_, entry)| entry.clone()).collect();
    let usual = FIRST_ENTRY;
    let sectors = table.header.backup_lba.saturating_sub(table.header.last_usable_lba).saturating_sub(1);
    let spare = usual.saturating_add(sectors);

    let mut backup = table.header.clone();
    backup.primary_lba = table.header.backup_lba;
    backup.backup_lba = table.header.primary_lba;
    backup.partition_entry_lba = table.header.last_usable_lba.saturating_add(1);
    backup.write_into(disk, sector_size, &entries)?;
    let total = size.checked_div(sector_size).unwrap_or(0).saturating_sub(1);
    write_at(disk, MBR_SECTORS, &u32::try_from(total).unwrap_or(u32::MAX).to_le_bytes())?;

    // The entries end at their usual place, also after an interrupted attempt.
    let places = if present == usual { vec![spare, usual] } else { vec![usual] };
    for place in places {
        table.header.partition_entry_lba = place;
        let mut bytes = Cursor::new(Vec::new());
        table.header.write_into(&mut bytes, sector_size, &entries)?;
        let bytes = bytes.into_inner();
        let part = |from: u64, to: u64| {
            let index = |lba: u64| usize::try_from(lba.saturating_mul(sector_size)).unwrap_or(usize::MAX);
            bytes.get(index(from)..index(to)).unwrap_or_default()
        };
        write_at(disk, place.saturating_mul(sector_size), part(place, place.saturating_add(sectors)))?;
        disk.sync()?;
        write_at(disk, sector_size, part(1, 2))?;
        if place != usual {
            disk.sync()?;
        }
    }
    let last = entries.iter().filter(|entry| entry.is_used()).max_by_key(|entry| entry.ending_lba);
    Ok(last.map_or(Ok(0), GPTPartitionEntry::size)?.saturating_mul(sector_size))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write as _;
    use std::process::Command;

    use image_format::disk::{DATA, DISK_BYTES, PARTITIONS, STATE};
    use power_cuts::Recorder;

    use super::super::content::{self, Content};
    use super::super::partition::finish;
    use super::*;
    use crate::fixture;

    const SIZE: u64 = DISK_BYTES + (5 << 30) + 512;

    fn guids(first: u8) -> Guids {
        Guids { disk: [first; 16], partitions: [1, 2, 3, 4, 5, 6].map(|n| [first + n; 16]) }
    }

    /// A disk image on a larger disk, which had another installation before.
    fn written_image() -> File {
        let mut disk = tempfile::tempfile().unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        disk::write_table(&mut disk, 512, &guids(1)).unwrap();
        disk.set_len(SIZE).unwrap();
        let state = disk::start(&STATE);
        fixture::format(&mut disk, state, "old");
        fixture::mount(&mut disk, state);
        disk
    }

    /// What the kernel sees: it reads the primary table only.
    fn check_partitions(disk: &mut File) -> Result<GPT, String> {
        let table = GPT::read_from(disk, 512).map_err(|error| error.to_string())?;
        if !table.is_primary() {
            return Err("the primary partition table is damaged".to_owned());
        }
        for (partition, (_, entry)) in PARTITIONS.iter().zip(table.iter()) {
            if entry.partition_name.as_str() != partition.name
                || entry.starting_lba * 512 != disk::start(partition)
            {
                return Err(format!("{} has moved", partition.name));
            }
        }
        Ok(table)
    }

    #[test]
    fn the_first_boot_of_an_image_survives_power_cuts() {
        let state = disk::start(&STATE);
        let judge = |disk: &mut File| {
            check_partitions(disk)?;
            let found = content::read(disk, SIZE).map_err(|error| error.to_string())?;
            let (label, mounted) = fixture::label(disk, state);
            match (found, label.as_str()) {
                (Content::Image, label) if label != "new" || !mounted => Ok(()),
                (Content::Slipway, "new") if !mounted || !fixture::has_marker(disk) => Ok(()),
                (found, label) => Err(format!("{found}, STATE is {label:?}, mounted: {mounted}")),
            }
        };
        let boot = |disk: File| {
            let mut recorder = Recorder::new(disk);
            adopt(&mut recorder, SIZE, 512, &guids(11)).unwrap();
            fixture::format(&mut recorder, state, "new");
            finish(&mut recorder).unwrap();
            fixture::mount(&mut recorder, state);
            recorder.log()
        };
        power_cuts::check("first boot of a disk image", &boot(written_image()), &written_image, &judge);

        // The entries are at the spare place, as after a power cut between the two headers.
        let interrupted = || {
            let mut disk = written_image();
            let log = boot(written_image());
            let second_sync =
                log.iter().enumerate().filter(|(_, op)| matches!(op, power_cuts::Op::Sync { .. })).nth(1);
            for op in &log[..second_sync.unwrap().0] {
                if let power_cuts::Op::Write { at, bytes, .. } = op {
                    write_at(&mut disk, *at, bytes).unwrap();
                }
            }
            assert_ne!(check_partitions(&mut disk).unwrap().header.partition_entry_lba, 2);
            disk
        };
        power_cuts::check("second attempt at the first boot", &boot(interrupted()), &interrupted, &judge);
    }

    #[test]
    fn sfdisk_accepts_the_table_of_a_grown_image() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("disk.raw");
        let mut disk = File::options().read(true).write(true).create_new(true).open(&path).unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        disk::write_table(&mut disk, 512, &guids(1)).unwrap();
        disk.set_len(SIZE).unwrap();
        adopt(&mut disk, SIZE, 512, &guids(11)).unwrap();
        let table = check_partitions(&mut disk).unwrap();
        assert_eq!((table.header.partition_entry_lba, table.header.disk_guid), (2, [11; 16]));
        let data = table.iter().nth(5).unwrap().1;
        assert_eq!((data.ending_lba + 1) * 512, (SIZE / disk::ALIGNMENT - 1) * disk::ALIGNMENT);
        match Command::new("sfdisk").arg("--verify").arg(&path).output() {
            Ok(output) => {
                let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
                assert!(output.status.success() && text.contains("No errors detected."), "{text}");
            }
            Err(error) => _ = writeln!(std::io::stdout(), "\nSKIPPED: no sfdisk here: {error}"),
        }
    }

    /// A disk in use that was enlarged.
    fn enlarged() -> File {
        let mut disk = tempfile::tempfile().unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        disk::write_table(&mut disk, 512, &guids(1)).unwrap();
        finish(&mut disk).unwrap();
        disk.set_len(SIZE).unwrap();
        disk
    }

    #[test]
    fn data_grows_with_the_disk_and_the_other_partitions_stay() {
        let mut disk = enlarged();
        let before = check_partitions(&mut disk).unwrap();
        assert_eq!(grow(&mut disk, SIZE, 512, disk::STATE.name).unwrap(), None, "another partition follows");
        let grown = grow(&mut disk, SIZE, 512, disk::DATA.name).unwrap().unwrap();
        let after = check_partitions(&mut disk).unwrap();
        assert_eq!((grown.number, grown.start), (6, disk::start(&DATA)));
        assert_eq!(grown.start + grown.length, (SIZE / ALIGNMENT - 1) * ALIGNMENT);
        assert_eq!(after.header.disk_guid, before.header.disk_guid);
        for number in 1..6 {
            assert_eq!(after[number], before[number]);
        }
        assert_eq!(after[6].unique_partition_guid, before[6].unique_partition_guid);
        assert_eq!(content::read(&mut disk, SIZE).unwrap(), Content::Slipway);
        assert_eq!(
            grow(&mut disk, SIZE, 512, disk::DATA.name).unwrap(),
            None,
            "the disk has not grown again"
        );
    }

    #[test]
    fn growing_survives_power_cuts() {
        let mut recorder = Recorder::new(enlarged());
        grow(&mut recorder, SIZE, 512, disk::DATA.name).unwrap();
        // DATA is used from now on.
        write_at(&mut recorder, SIZE - (2 << 20), &[1]).unwrap();
        power_cuts::check("growing DATA", &recorder.log(), &enlarged, &|disk| {
            let table = check_partitions(disk)?;
            let end = (table[6].ending_lba + 1) * 512;
            let mut used = [0];
            std::os::unix::fs::FileExt::read_exact_at(disk, &mut used, SIZE - (2 << 20)).unwrap();
            match used {
                [1] if end <= SIZE - (2 << 20) => Err("DATA is shorter than its file system".to_owned()),
                _ => Ok(()),
            }
        });
    }
}
