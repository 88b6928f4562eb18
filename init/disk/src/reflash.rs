//! Finds a machine's data again after a new image was written over its disk.
//!
//! The image ends after the first slot. It replaces the partition table and the record, but not the record's copy in META.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use gptman::GPT;
use image_format::disk::{self, DATA, DISK_BYTES, Guids, META, Partition, STATE};

use crate::content::{self, RAID};
use crate::layout::{self, Version};
use crate::partition::{self, Disk, PartitionError};
use crate::record::{self, Record};
use crate::{StorageError, image, kernel_table, partitioning, prepare, random_guids};

/// Whether a disk with the table of such an image has data behind it. `tail` is the end of the disk.
pub(crate) fn has_data(disk: &mut (impl Read + Seek), size: u64, tail: &[u8]) -> io::Result<bool> {
    if size < DISK_BYTES {
        return Ok(false);
    }
    let (state, data) = (head(disk, &STATE)?, head(disk, &DATA)?);
    let (superblock, of_md) = state.split_at(4096);
    // Encrypted disks of 0.3.0 have no header and no copy of the record. Only their old backup table names them.
    let name = Vec::from_iter(META.name.bytes().flat_map(|byte| [byte, 0]));
    let was_in_use = || !content::is_zero(superblock) && tail.windows(name.len()).any(|found| found == name);
    Ok(has_file_system(&state, &STATE)
        || has_file_system(&data, &DATA)
        || of_md.starts_with(RAID)
        || record::read_copy(disk)?.is_some()
        || was_in_use())
}

fn head(disk: &mut (impl Read + Seek), partition: &Partition) -> io::Result<[u8; 8192]> {
    let mut bytes = [0; 8192];
    disk.seek(SeekFrom::Start(disk::start(partition)))?;
    disk.read_exact(&mut bytes).map(|()| bytes)
}

fn has_file_system(head: &[u8], partition: &Partition) -> bool {
    content::ext(head).is_some_and(|ext| ext.label == partition.name)
}

pub(crate) fn restore(path: &Path) -> Result<(), StorageError> {
    let (mut disk, size, sector_size) = prepare::open(path)?;
    let table = rewrite(&mut disk, size, sector_size, random_guids()?).map_err(partitioning(path))?;
    kernel_table::update(path, &disk, &table)
}

/// The table comes last, so a power cut makes the next boot start again.
fn rewrite(
    disk: &mut impl Disk,
    size: u64,
    sector_size: u64,
    mut guids: Guids,
) -> Result<GPT, PartitionError> {
    let is_plain = has_file_system(&head(disk, &STATE)?, &STATE);
    // A reset by 0.3.0 leaves the copy behind.
    let is_outdated = |record: &Record| {
        is_plain
            && record.version == Version::First
            && record.keys.as_ref().is_some_and(|it| !it.state_is_on_data)
    };
    let mut version = Version::First;
    if let Some((guid, record)) = record::read_copy(disk)?.filter(|(_, record)| !is_outdated(record)) {
        // A mirror knows its disks by their GUIDs.
        (guids.disk, version) = (guid, record.version);
        record.write(disk)?;
    }
    partition::finish(disk)?;
    let present = GPT::read_from(disk, sector_size)?.header.partition_entry_lba;
    let mut table = disk::table(disk, sector_size, &guids)?;
    layout::move_border(&mut table, version)?;
    image::replace(disk, size, sector_size, present, table.clone())?;
    disk.sync()?;
    Ok(table)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt as _;

    use image_format::disk::{ALIGNMENT, SHORT_IMAGE_BYTES};
    use power_cuts::{Op, Recorder};

    use super::*;
    use crate::content::Content;
    use crate::fixture;
    use crate::partition::{Layout, write_at};

    const SIZE: u64 = DISK_BYTES + (1 << 30);

    fn guids(first: u8) -> Guids {
        Guids { disk: [first; 16], partitions: [1, 2, 3, 4, 5, 6].map(|n| [first + n; 16]) }
    }

    fn sized(bytes: u64) -> File {
        tempfile::tempfile().inspect(|file| file.set_len(bytes).unwrap()).unwrap()
    }

    fn installed() -> File {
        let mut disk = sized(SIZE);
        partition::partition(&mut disk, SIZE, 512, Layout::Bootable, &guids(1)).unwrap();
        partition::finish(&mut disk).unwrap();
        disk
    }

    /// Writes the first and the last MiB of an image.
    fn reflashed(disk: File) -> File {
        let (mut image, mut part) = (sized(SHORT_IMAGE_BYTES), vec![0; 1 << 20]);
        disk::write_short_table(&mut image, 512, &guids(20)).unwrap();
        for at in [0, SHORT_IMAGE_BYTES - ALIGNMENT] {
            image.read_exact_at(&mut part, at).unwrap();
            disk.write_all_at(&part, at).unwrap();
        }
        disk
    }

    #[test]
    fn only_a_disk_without_a_trace_of_a_machine_is_formatted() {
        let content = |disk| content::read(&mut reflashed(disk), SIZE).unwrap();
        let with = |mut disk: File, at, bytes: &[u8]| write_at(&mut disk, at, bytes).map(|()| disk).unwrap();
        let state = disk::start(&STATE);
        assert_eq!(content(sized(SIZE)), Content::Image);
        assert_eq!(content(with(sized(SIZE), state, &[7; 8192])), Content::Image, "another system's data");
        assert_eq!(content(installed()), Content::Image, "after a reset");
        assert_eq!(content(with(installed(), state, &[7; 8192])), Content::Reflashed);
        assert_eq!(content(with(sized(SIZE), state + 4096, RAID)), Content::Reflashed);
        for partition in [STATE, DATA] {
            let mut disk = sized(SIZE);
            fixture::format(&mut disk, disk::start(&partition), partition.name);
            assert_eq!(content(disk), Content::Reflashed);
        }
    }

    #[test]
    fn the_record_and_the_table_return_through_power_cuts() {
        let record = Record { version: Version::Second, config: "kept".to_owned(), ..Record::default() };
        let start = || {
            let mut disk = installed();
            record.write(&mut disk).unwrap();
            reflashed(disk)
        };
        let mut recorder = Recorder::new(start());
        rewrite(&mut recorder, SIZE, 512, guids(40)).unwrap();
        let log = recorder.log();
        assert!(matches!(log.last(), Some(Op::Sync { .. })));
        power_cuts::survives("restoring a reflashed disk", &log, &start, &|disk| {
            let found = content::read(disk, SIZE).map_err(|error| error.to_string())?;
            let table = GPT::read_from(disk, 512).map_err(|error| error.to_string())?;
            let is_restored = Record::read(disk).ok().flatten().as_ref() == Some(&record)
                && table.header.disk_guid == guids(1).disk
                && table[6].starting_lba * 512 == disk::start(&DATA) - layout::HEADROOM;
            match found {
                Content::Reflashed if table.is_primary() => Ok(()),
                Content::Slipway if is_restored => Ok(()),
                found => Err(format!("{found}, restored: {is_restored}")),
            }
        });
    }
}
