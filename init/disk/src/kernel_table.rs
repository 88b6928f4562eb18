//! Tells the kernel about a changed partition table, also while the system runs from the disk.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use gptman::GPT;
use node_common::{disks, files};
use node_sys::block;

use crate::{StorageError, device, observe};

/// Other agents look at all partitions from time to time.
const BUSY_FOR: Duration = Duration::from_secs(10);

/// A partition must be unused to get another start.
pub(crate) fn update(path: &Path, disk: &File, table: &GPT) -> Result<(), StorageError> {
    let (sysfs, failed) = (&observe::sysfs(path), || device("changing the partitions of", path));
    let used = table.iter().filter(|(_, entry)| entry.is_used());
    let mut changes = Vec::from_iter(used.map(|(number, entry)| {
        let [start, end] = [entry.starting_lba, entry.ending_lba.saturating_add(1)]
            .map(|sector| sector.saturating_mul(table.sector_size));
        (number.cast_signed(), entry.partition_name.as_str(), start..end)
    }));
    changes.retain(|(number, _, wanted)| find(sysfs, *number).is_none_or(|(_, found)| found != *wanted));
    if changes.is_empty() || block::reread_partitions(disk).is_ok() {
        return Ok(());
    }
    for (number, _, wanted) in &changes {
        if find(sysfs, *number).is_some_and(|(_, found)| found.start != wanted.start) {
            when_free(|| block::delete_partition(disk, *number)).map_err(failed())?;
        }
    }
    for (number, name, Range { start, end }) in changes {
        let change =
            if find(sysfs, number).is_some() { block::resize_partition } else { block::add_partition };
        change(disk, number, start, end.saturating_sub(start)).map_err(failed())?;
        let (partition, _) = find(sysfs, number).ok_or_else(|| failed()(io::ErrorKind::NotFound.into()))?;
        files::make_directory(disks::PARTITION_NAMES.as_ref(), 0o755)?;
        let file = Path::new(disks::PARTITION_NAMES).join(partition.file_name().unwrap_or_default());
        files::replace(&file, name.as_bytes(), 0o644)?;
    }
    Ok(())
}

fn find(disk: &Path, number: i32) -> Option<(PathBuf, Range<u64>)> {
    let has_number = |path: &PathBuf| {
        fs::read_to_string(path.join("partition")).is_ok_and(|text| text.trim().parse() == Ok(number))
    };
    let path = disks::partitions(disk).ok()?.into_iter().find(has_number)?;
    disks::range(&path).ok().map(|range| (path, range))
}

fn when_free(change: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let started = Instant::now();
    loop {
        match change() {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && started.elapsed() < BUSY_FOR => {
                thread::sleep(Duration::from_millis(50));
            }
            outcome => return outcome,
        }
    }
}
