//! Adds a stale or blank disk to the running arrays. The record changes before any data does.

use std::path::Path;

use image_format::disk::{self, DATA};
use node_common::notify::Notifier;
use node_sys::block;

use super::election::Half;
use super::md;
use crate::choice::Disk;
use crate::content::Content;
use crate::layout::{self, HEADROOM, Version};
use crate::partition::{self, Layout};
use crate::record::Record;
use crate::{
    StorageError, boot_arguments, device, disk_guid, find_partition, format, partitioning, prepare,
    random_guids, volume,
};

pub(super) fn join(
    source: &Half,
    partner: &Disk,
    record: &mut Record,
    notifier: &mut Notifier,
) -> Result<(), StorageError> {
    let (from, path) = (source.disk.path.as_path(), partner.path.as_path());
    let needed = source.superblocks[1].map_or(u64::MAX, |it| it.start.saturating_add(it.length));
    if matches!(partner.content, Content::Blank | Content::Unfinished) {
        partition(path, from, needed)?;
    }
    prepare::grow(path, &volume::DATA, notifier)?;
    layout::set(path, Version::Second)?;
    if format::size(&find_partition(path, DATA.name)?)? < needed {
        return Err(refusal(path, "is smaller", from));
    }
    let guid = disk_guid(path)?;
    if let Some(raid) = &mut record.raid {
        (raid.members, raid.joining) = (vec![source.guid, guid], Some(guid));
    }
    record.serial = record.serial.saturating_add(1);
    [from, path].into_iter().try_for_each(|disk| record.store(disk))?;
    layout::clear_headroom(path)?;
    partition::finish(&mut prepare::open(path)?.0).map_err(device("removing the marker on", path))?;
    md::add(path)
}

fn refusal(partner: &Path, why: &str, source: &Path) -> StorageError {
    StorageError::Mirror(format!("{} {why} than {}", partner.display(), source.display()))
}

/// `needed` is the size of the partition of DATA. A disk that does not fit stays blank.
fn partition(path: &Path, source: &Path, needed: u64) -> Result<(), StorageError> {
    let ((mut file, size, sector_size), guids) = (prepare::open(path)?, random_guids()?);
    if sector_size != prepare::open(source)?.2 {
        return Err(refusal(path, "has other sectors", source));
    }
    let table = disk::table(&mut file, sector_size, &guids).ok();
    let sectors =
        table.and_then(|table| table.iter().filter(|(_, entry)| entry.is_used()).last()?.1.size().ok());
    if sectors.unwrap_or(0).saturating_mul(sector_size).saturating_add(HEADROOM) < needed {
        return Err(refusal(path, "is smaller", source));
    }
    partition::partition(&mut file, size, sector_size, Layout::Bootable, &guids)
        .map_err(partitioning(path))?;
    boot_arguments::copy(source, &mut file).map_err(device("writing to", path))?;
    block::reread_partitions(&file).map_err(device("re-reading the partitions of", path))
}
