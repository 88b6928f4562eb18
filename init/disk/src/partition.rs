//! Partitions a blank disk.
//!
//! A marker on the disk says that the work is not finished. After a power cut the agent finds it and starts again.

use std::io;

use gptman::GPT;
use image_format::disk::{self, ALIGNMENT, ARGUMENTS_AT, DATA, Guids, MARKER_AT, STATE};
pub(crate) use node_common::disks::{Disk, write_at};

use super::boot_arguments;
use super::content::{HEAD, MARKER, TAIL};

pub(super) const MIN_DISK_BYTES: u64 = 128 << 20;
/// Begins with the superblock of a file system.
const SUPERBLOCK: u64 = 4096;

#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("creating the partition table: {0}")]
    Table(#[from] gptman::Error),
    #[error("no space for {0}")]
    NoSpace(&'static str),
}

/// The partitions of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// STATE and DATA.
    Data,
    /// Also those that a disk needs to boot. They are empty until an installation.
    Bootable,
    /// One partition with this name.
    Volume(&'static str),
}

/// Writes the marker and the partition table.
pub(super) fn partition(
    disk: &mut impl Disk,
    size: u64,
    sector_size: u64,
    layout: Layout,
    guids: &Guids,
) -> Result<(), PartitionError> {
    write_at(disk, MARKER_AT, MARKER)?;
    super::record::clear(disk)?;
    // An interrupted attempt may have left parts of file systems, which would count as foreign data.
    clear(disk, ALIGNMENT, HEAD.saturating_sub(ALIGNMENT))?;
    clear(disk, ARGUMENTS_AT, boot_arguments::LENGTH as u64)?;
    clear(disk, size.saturating_sub(TAIL), TAIL)?;
    if layout == Layout::Bootable {
        forget_state(disk)?;
    }
    disk.sync()?;
    let mut table = match layout {
        Layout::Data => data_table(disk, sector_size, guids)?,
        Layout::Volume(name) => {
            let (mut table, [guid, ..]) = (GPT::new_from(disk, sector_size, guids.disk)?, guids.partitions);
            let all = table.get_maximum_partition_size()?;
            add(&mut table, 1, &disk::Partition { name, ..DATA }, guid, all)?;
            table
        }
        Layout::Bootable => disk::table(disk, sector_size, guids)?,
    };
    table.write_into(disk)?;
    disk::write_protective_mbr(disk, sector_size)?;
    Ok(disk.sync()?)
}

/// Clears the record and the superblock of an old STATE, which would make the disk count as one in use.
pub(super) fn forget_state(disk: &mut impl Disk) -> io::Result<()> {
    super::record::clear(disk)?;
    super::record::clear_copy(disk)?;
    clear(disk, disk::start(&STATE), SUPERBLOCK)
}

/// Removes the marker, once both file systems are complete.
pub(super) fn finish(disk: &mut impl Disk) -> io::Result<()> {
    clear(disk, MARKER_AT, MARKER.len() as u64)?;
    disk.sync()
}

fn data_table(disk: &mut impl Disk, sector_size: u64, guids: &Guids) -> Result<GPT, PartitionError> {
    let [.., state, data] = guids.partitions;
    let mut table = GPT::new_from(disk, sector_size, guids.disk)?;
    let sectors = STATE.bytes.checked_div(sector_size).unwrap_or(0);
    add(&mut table, 1, &STATE, state, sectors)?;
    let rest = table.get_maximum_partition_size()?;
    add(&mut table, 2, &DATA, data, rest)?;
    Ok(table)
}

fn add(
    table: &mut GPT,
    number: u32,
    partition: &disk::Partition,
    guid: [u8; 16],
    sectors: u64,
) -> Result<(), PartitionError> {
    let start = table.find_first_place(sectors).ok_or(PartitionError::NoSpace(partition.name))?;
    table[number] = partition.entry(guid, start, start.saturating_add(sectors));
    Ok(())
}

fn clear(disk: &mut impl Disk, at: u64, length: u64) -> io::Result<()> {
    write_at(disk, at, &vec![0; usize::try_from(length).map_err(io::Error::other)?])
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use power_cuts::Recorder;

    use super::super::content::{self, Content};
    use super::*;
    use crate::fixture;

    const SIZE: u64 = 256 << 20;

    fn guids(first: u8) -> Guids {
        Guids { disk: [first; 16], partitions: [1, 2, 3, 4, 5, 6].map(|n| [first + n; 16]) }
    }

    fn blank(size: u64) -> File {
        let file = tempfile::tempfile().unwrap();
        file.set_len(size).unwrap();
        file
    }

    /// Partitions `disk`, creates the file systems and mounts them.
    fn prepare(disk: &mut impl Disk, size: u64, layout: Layout, state: u64) {
        partition(disk, size, 512, layout, &guids(10)).unwrap();
        write_at(disk, size - (512 << 10), &[0x5a; 4096]).unwrap();
        fixture::format(disk, state, "new");
        finish(disk).unwrap();
        fixture::mount(disk, state);
    }

    /// Tries all power cuts; `state` is the offset of STATE.
    fn check_power_cuts(name: &str, size: u64, layout: Layout, state: u64, start: &dyn Fn() -> File) {
        let mut recorder = Recorder::new(start());
        prepare(&mut recorder, size, layout, state);
        power_cuts::check(name, &recorder.log(), start, &|disk| {
            let found = content::read(disk, size).map_err(|error| error.to_string())?;
            let (label, mounted) = fixture::label(disk, state);
            match (found, label.as_str()) {
                (Content::Blank | Content::Unfinished, label) if label != "new" || !mounted => Ok(()),
                (Content::Slipway, "new") if !mounted || !fixture::has_marker(disk) => Ok(()),
                (found, label) => Err(format!("{found}, STATE is {label:?}, mounted: {mounted}")),
            }
        });
    }

    #[test]
    fn a_blank_disk_survives_power_cuts() {
        check_power_cuts("partitioning a blank disk", SIZE, Layout::Data, 1 << 20, &|| blank(SIZE));
    }

    #[test]
    fn a_second_attempt_survives_power_cuts_too() {
        check_power_cuts("partitioning again", SIZE, Layout::Data, 1 << 20, &|| {
            let mut disk = blank(SIZE);
            partition(&mut disk, SIZE, 512, Layout::Data, &guids(50)).unwrap();
            // mke2fs was at work in STATE and at the end of DATA.
            write_at(&mut disk, (1 << 20) + 4096, &[0xa5; 8192]).unwrap();
            write_at(&mut disk, SIZE - (512 << 10), &[0x5a; 4096]).unwrap();
            disk
        });
    }

    #[test]
    fn a_bootable_disk_with_old_data_in_the_middle_survives_power_cuts() {
        let state = disk::start(&STATE);
        check_power_cuts("partitioning for the system", disk::DISK_BYTES, Layout::Bootable, state, &|| {
            let mut disk = blank(disk::DISK_BYTES);
            fixture::format(&mut disk, state, "old");
            fixture::mount(&mut disk, state);
            disk
        });
    }

    #[test]
    fn a_finished_disk_has_its_partitions_and_no_marker() {
        for (sector_size, layout) in [(512, Layout::Data), (4096, Layout::Data), (512, Layout::Bootable)] {
            let mut disk = blank(disk::DISK_BYTES);
            partition(&mut disk, disk::DISK_BYTES, sector_size, layout, &guids(1)).unwrap();
            assert_eq!(content::read(&mut disk, disk::DISK_BYTES).unwrap(), Content::Unfinished);
            finish(&mut disk).unwrap();
            assert_eq!(content::read(&mut disk, disk::DISK_BYTES).unwrap(), Content::Slipway);
        }
    }

    #[test]
    fn a_disk_in_use_is_never_unfinished() {
        let mut disk = blank(SIZE);
        partition(&mut disk, SIZE, 512, Layout::Data, &guids(1)).unwrap();
        // The marker is still there: the disk has lost its removal.
        fixture::format(&mut disk, 1 << 20, "new");
        fixture::mount(&mut disk, 1 << 20);
        assert_eq!(content::read(&mut disk, SIZE).unwrap(), Content::Slipway);
    }
}
