//! Where the file systems of STATE and DATA lie in their partitions.
//!
//! In the first layout, each fills its partition. In the second, STATE is 8 MiB smaller, and both partitions begin with
//! 4 MiB for the headers of md and LUKS2. The file system of DATA is at the same place of the disk in both.

use std::fs::File;
use std::path::{Path, PathBuf};

use gptman::GPT;
use image_format::disk::{ALIGNMENT, DATA, STATE};
use node_common::disks;
use node_sys::block;
use serde::{Deserialize, Serialize};

use crate::partition::{Disk, PartitionError};
use crate::{
    StorageError, device, find_partition, image, kernel_table, observe, partitioning, prepare, wipe,
};

pub(crate) const HEADROOM: u64 = 4 << 20;
/// The file system of STATE in the second layout.
pub(crate) const SMALL_STATE: u64 = STATE.bytes - 2 * HEADROOM;
/// Fits between the marker and the first MiB, where the file system of a volume begins.
pub(crate) const LUKS_HEADER: u64 = 448 << 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Version {
    /// Plain disks, and all disks of 0.3.0.
    #[default]
    First,
    Second,
}

/// A partition or an array, and the bytes of its LUKS2 header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lower {
    pub device: PathBuf,
    pub header: u64,
}

impl Version {
    fn state_partition(self) -> u64 {
        match self {
            Self::First => STATE.bytes,
            Self::Second => HEADROOM + SMALL_STATE,
        }
    }
}

/// The numbers of STATE and DATA. `None` for a table that was made by hand with other sizes.
fn numbers(table: &GPT) -> Option<[u32; 2]> {
    let find =
        |name| table.iter().find(|(_, entry)| entry.is_used() && entry.partition_name.as_str() == name);
    let ((first, state), (second, data)) = (find(STATE.name)?, find(DATA.name)?);
    let bytes = state.size().ok()?.checked_mul(table.sector_size)?;
    let is_known = [Version::First, Version::Second].iter().any(|it| it.state_partition() == bytes);
    (is_known && state.ending_lba.checked_add(1)? == data.starting_lba).then_some([first, second])
}

/// Whether a disk can change between the layouts.
pub(crate) fn is_changeable(path: &Path) -> bool {
    let read = |mut disk: File| {
        let sector_size = block::sector_size(&disk).ok()?;
        GPT::read_from(&mut disk, sector_size.into()).ok()
    };
    File::open(path).ok().and_then(read).is_some_and(|table| numbers(&table).is_some())
}

/// Moves the border between STATE and DATA.
pub(crate) fn move_border(table: &mut GPT, version: Version) -> Result<(), PartitionError> {
    let [state, data] = numbers(table).ok_or(PartitionError::NoSpace("the headers of md and LUKS2"))?;
    let border = table[state].starting_lba + version.state_partition() / table.sector_size;
    (table[state].ending_lba, table[data].starting_lba) = (border - 1, border);
    Ok(())
}

/// Changes the partition table. Neither STATE nor DATA may be open.
pub(crate) fn set(path: &Path, version: Version) -> Result<(), StorageError> {
    change(path, |table| move_border(table, version))
}

/// Makes the only partition of a disk begin with room for a LUKS2 header.
pub(crate) fn add_room_for_header(path: &Path) -> Result<(), StorageError> {
    change(path, |table| {
        let (sector_size, start) = (table.sector_size, table[1].starting_lba);
        if start.saturating_mul(sector_size) % ALIGNMENT == 0 {
            let earlier = start.checked_sub(LUKS_HEADER / sector_size);
            let earlier = earlier.filter(|it| *it >= table.header.first_usable_lba);
            table[1].starting_lba = earlier.ok_or(PartitionError::NoSpace("the header of LUKS2"))?;
        }
        Ok(())
    })
}

/// The only partition of a disk.
pub(crate) fn of_volume(path: &Path, label: &'static str) -> Result<Lower, StorageError> {
    let partition = find_partition(path, label)?;
    let ranges = disks::ranges(&observe::sysfs(path)).map_err(device("listing the partitions of", path))?;
    let has_header = ranges.iter().any(|range| range.start % ALIGNMENT != 0);
    Ok(Lower { device: partition, header: if has_header { LUKS_HEADER } else { 0 } })
}

fn change(
    path: &Path,
    edit: impl FnOnce(&mut GPT) -> Result<(), PartitionError>,
) -> Result<(), StorageError> {
    let (mut disk, size, sector_size) = prepare::open(path)?;
    let table = rewrite(&mut disk, size, sector_size, edit).map_err(partitioning(path))?;
    kernel_table::update(path, &disk, &table)
}

fn rewrite(
    disk: &mut impl Disk,
    size: u64,
    sector_size: u64,
    edit: impl FnOnce(&mut GPT) -> Result<(), PartitionError>,
) -> Result<GPT, PartitionError> {
    let before = GPT::read_from(disk, sector_size)?;
    let mut table = before.clone();
    edit(&mut table)?;
    if table.iter().ne(before.iter()) {
        image::replace(disk, size, sector_size, before.header.partition_entry_lba, table.clone())?;
        disk.sync()?;
    }
    Ok(table)
}

/// Removes the headers from a disk with the second layout.
pub(crate) fn clear_headroom(path: &Path) -> Result<(), StorageError> {
    [STATE.name, DATA.name].into_iter().try_for_each(|label| clear(&find_partition(path, label)?, HEADROOM))
}

/// Zeroes the beginning of a partition.
pub(crate) fn clear(partition: &Path, bytes: u64) -> Result<(), StorageError> {
    let zero = |mut file: File| wipe::zero(&mut file, 0..bytes).and_then(|()| file.sync_all());
    File::options().write(true).open(partition).and_then(zero).map_err(device("clearing", partition))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use image_format::disk::{self, DISK_BYTES, Guids};
    use power_cuts::Recorder;

    use super::*;
    use crate::partition::{self, Layout, write_at};

    fn partitioned(sector_size: u64, layout: Layout) -> File {
        let mut disk = tempfile::tempfile().unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        let guids = Guids { disk: [1; 16], partitions: [1, 2, 3, 4, 5, 6].map(|n| [n; 16]) };
        partition::partition(&mut disk, DISK_BYTES, sector_size, layout, &guids).unwrap();
        disk
    }

    #[test]
    fn the_file_system_of_data_keeps_its_place() {
        for (sector_size, layout) in [(512, Layout::Data), (4096, Layout::Data), (4096, Layout::Bootable)] {
            let mut disk = partitioned(sector_size, layout);
            let mut data = |version| {
                rewrite(&mut disk, DISK_BYTES, sector_size, |it| move_border(it, version)).unwrap();
                let table = GPT::read_from(&mut disk, sector_size).unwrap();
                table.get_partition_byte_range(numbers(&table).unwrap()[1]).unwrap().into_inner()
            };
            let [first, second, again, back] =
                [Version::First, Version::Second, Version::Second, Version::First].map(&mut data);
            assert_eq!((second.0 + HEADROOM, second.1), first);
            assert_eq!((again, back), (second, first));
        }
    }

    #[test]
    fn a_change_of_the_layout_survives_power_cuts() {
        let (start, state) = (|| partitioned(512, Layout::Bootable), disk::start(&STATE));
        let mut recorder = Recorder::new(start());
        rewrite(&mut recorder, DISK_BYTES, 512, |it| move_border(it, Version::Second)).unwrap();
        // Stands for the headers.
        write_at(&mut recorder, state, &[1]).unwrap();
        power_cuts::survives("changing the layout", &recorder.log(), &start, &|disk| {
            let table = GPT::read_from(disk, 512).map_err(|error| error.to_string())?;
            let mut header = [0];
            disk.read_exact_at(&mut header, state).unwrap();
            let is_old = table[6].starting_lba * 512 == disk::start(&DATA);
            match table.is_primary() && numbers(&table).is_some() && !(is_old && header == [1]) {
                true => Ok(()),
                false => Err("the table is damaged or old".to_owned()),
            }
        });
    }
}
