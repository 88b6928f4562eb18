//! Starts a mirror in which only one disk has the data. The record changes before any data does.

use std::path::{Path, PathBuf};

use image_format::disk::{self, DATA};
use node_sys::block;

use super::plan::{Guid, Mirror};
use super::{array, guid};
use crate::storage::choice::Disk;
use crate::storage::content::Content;
use crate::storage::partition::{self, Layout};
use crate::storage::record::Record;
use crate::storage::system_disks::{SystemDisks, Task};
use crate::storage::{
    StorageError, boot_arguments, device, find_partition, format, partitioning, prepare, random_guids,
};

pub(super) struct Survivor<'a> {
    pub disk: &'a Path,
    pub member: usize,
    pub mirror: Mirror,
    pub record: Record,
}

impl Survivor<'_> {
    pub(super) fn rebuild(
        &mut self,
        partner: &Disk,
        found: &mut SystemDisks,
    ) -> Result<[PathBuf; 2], StorageError> {
        let ((guid, data_bytes), other) =
            (adopt(partner, self.disk, self.mirror.data_bytes)?, self.member ^ 1);
        let partner = partner.path.as_path();
        self.mirror.set_member(other, Some(guid));
        self.record.mirror = Some(Mirror { data_bytes, ..self.mirror.clone() });
        [self.disk, partner].into_iter().try_for_each(|disk| self.record.store(disk))?;
        partition::finish(&mut prepare::open(partner)?.0)
            .map_err(device("removing the marker on", partner))?;
        let mut paths = [self.disk; 2];
        paths[other] = partner;
        let devices = array::start(paths, Some(other), data_bytes)?;
        (found.paths, found.record) = (paths.map(|path| Some(path.to_owned())), Some(self.record.clone()));
        found.problems.insert(Task::CopySystem, "the system is not on both disks yet".to_owned());
        Ok(devices)
    }

    pub(super) fn run_alone(mut self, found: &mut SystemDisks) -> Result<[PathBuf; 2], StorageError> {
        array::stop()?;
        self.mirror.set_member(self.member ^ 1, None);
        self.record.mirror = Some(self.mirror.clone());
        self.record.store(self.disk)?;
        (found.paths, found.record) =
            ([0, 1].map(|member| (member == self.member).then(|| self.disk.to_owned())), Some(self.record));
        array::start_alone(self.disk, self.mirror.data_bytes)
    }
}

/// Partitions a blank partner. Returns its GUID, and the size of DATA that fits both disks.
fn adopt(partner: &Disk, source: &Path, needed: u64) -> Result<(Guid, u64), StorageError> {
    let path = &partner.path;
    let refusal =
        |why: &str| StorageError::Mirror(format!("{} {why} than {}", path.display(), source.display()));
    if partner.content != Content::Slipway {
        let ((mut file, size, sector_size), guids) = (prepare::open(path)?, random_guids()?);
        if sector_size != prepare::open(source)?.2 {
            return Err(refusal("has other sectors"));
        }
        let table = disk::table(&mut file, sector_size, &guids).ok();
        let sectors =
            table.and_then(|table| table.iter().filter(|(_, entry)| entry.is_used()).last()?.1.size().ok());
        if sectors.unwrap_or(0).saturating_mul(sector_size) < needed {
            return Err(refusal("is smaller"));
        }
        partition::partition(&mut file, size, sector_size, Layout::Bootable, &guids)
            .map_err(partitioning(path))?;
        boot_arguments::copy(source, &mut file).map_err(device("writing to", path))?;
        block::reread_partitions(&file).map_err(device("re-reading the partitions of", path))?;
    }
    let size = |disk| format::size(&find_partition(disk, DATA.name)?);
    let bytes = size(path)?.min(size(source)?);
    if bytes < needed { Err(refusal("is smaller")) } else { Ok((guid(path)?, bytes)) }
}
