//! Resets the machine: STATE is emptied, and DATA unless it is kept.
//!
//! The machine runs from its disk until it reboots, so an order on the disk makes the next boot do the work. The order stays
//! until the end, and a power cut only makes it start again.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use image_format::disk::{DATA, MARKER_AT, STATE};
use machine_config::volumes::VolumeName;
use node_common::control::message::ShutdownKind;
use node_common::paths;

use super::content::{self, Content, Reset};
use super::early::Early;
use super::layout::{self, HEADROOM, Version};
use super::partition::{self, Disk, write_at};
use super::record::{self, Record};
use super::system_disks::SystemDisks;
use super::{
    StorageError, device, disk_guid, find_partition, format, layers, mirror, observe, own_disk, prepare,
    volume, wipe,
};

/// Writes the order. The next boot carries it out.
pub(crate) fn order(reset: Reset) -> Result<(), StorageError> {
    let disks = SystemDisks::load()?;
    if reset.keep_data && disks.record.as_ref().is_some_and(Record::has_layers) {
        return Err(StorageError::Reset(
            "--keep-data does not work with encrypted or mirrored disks".to_owned(),
        ));
    }
    if let Some(problem) = disks.lacks_data().filter(|_| reset.keep_data) {
        return Err(StorageError::Reset(format!("--keep-data does not work, because {problem}")));
    }
    if disks.record.as_ref().is_some_and(|it| it.keys.is_some())
        && let Some(path) = own_disk::without_header(&disks)?
    {
        return Err(StorageError::Reset(format!(
            "the volume on {} is encrypted and has no intact LUKS2 header, so a reset would destroy its only key: \
             reboot the machine to write the header, or detach that disk to give up its data",
            path.display()
        )));
    }
    disks.paths().try_for_each(|path| order_on(path, reset))
}

fn order_on(path: &Path, reset: Reset) -> Result<(), StorageError> {
    let (mut disk, size, _) = prepare::open(path)?;
    write_order(&mut disk, size, reset).map_err(device("writing to", path))
}

fn write_order(disk: &mut impl Disk, size: u64, reset: Reset) -> io::Result<()> {
    match content::read(disk, size)? {
        Content::Slipway | Content::Reset(_) => {}
        found => return Err(io::Error::other(format!("the disk holds {found}, which cannot be reset"))),
    }
    // In one sector, so that the order is whole.
    write_at(disk, MARKER_AT, reset.marker().as_bytes())?;
    disk.sync()
}

/// Whether a disk is to be reset, so that its config does not count any more.
pub fn is_reset(disk: &Path) -> bool {
    let read = || {
        let mut sector = [0; 512];
        fs::File::open(disk).ok()?.read_exact_at(&mut sector, MARKER_AT).ok()?;
        Reset::parse(&sector)
    };
    read().is_some()
}

/// Creates new file systems. The secrets in STATE are overwritten.
/// Returns false for an order that does not count.
pub(super) fn begin(disk: &Path, options: Reset, early: &mut Early) -> Result<bool, StorageError> {
    let (others, record) =
        (mirror::relatives(&observe::list_disks(), disk), Record::load(disk).ok().flatten());
    // A thief can write the order, and would then give the machine his own config.
    if options.keep_data && record.as_ref().is_some_and(Record::has_layers) {
        return others
            .iter()
            .map(|other| other.path.as_path())
            .chain([disk])
            .try_for_each(remove_order)
            .map(|()| false);
    }
    // A disk that is away misses the reset.
    let own = disk_guid(disk)?;
    let earlier = record.iter().flat_map(|record| record.members().chain(record.rejected.iter().copied()));
    let rejected = earlier.filter(|guid| *guid != own).collect();
    for other in &others {
        // The order may be only on the other disk.
        order_on(disk, options)?;
        wipe::wipe(other)?;
    }
    record::clear(&mut prepare::open(disk)?.0).map_err(device("clearing the record of", disk))?;
    if !options.keep_data && layout::is_changeable(disk) {
        layout::set(disk, Version::First)?;
    }
    let state = find_partition(disk, STATE.name)?;
    layout::clear(&state, format::size(&state)?)?;
    if options.keep_data {
        format::create(&state, &volume::STATE)?;
    } else if options.power_off {
        // The next boot formats, because it may be for another cluster than the config disk that is attached now.
        layout::clear(&find_partition(disk, DATA.name)?, HEADROOM)?;
        let (mut file, ..) = prepare::open(disk)?;
        let marker = Reset { power_off: false, ..options }.marker();
        write_at(&mut file, MARKER_AT, marker.as_bytes())
            .and_then(|()| file.sync())
            .map_err(device("writing to", disk))?;
        power_off()?;
    } else {
        layers::format(disk, rejected, early)?;
    }
    Ok(true)
}

fn remove_order(path: &Path) -> Result<(), StorageError> {
    partition::finish(&mut prepare::open(path)?.0).map_err(device("removing the marker on", path))
}

/// Removes the order, when STATE and DATA are mounted.
pub(super) fn finish(path: &Path, options: Reset) -> Result<(), StorageError> {
    if options.keep_data {
        // A member must not return to a cluster with old data.
        own_disk::format_again(VolumeName::Etcd)?;
        match fs::remove_dir_all(paths::ETCD_DATA) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(device("removing", Path::new(paths::ETCD_DATA))(error));
            }
            _ => {}
        }
    }
    remove_order(path)?;
    if options.power_off { power_off() } else { Ok(()) }
}

/// Returns only errors.
fn power_off() -> Result<(), StorageError> {
    Err(StorageError::Reset(crate::host::shut_down(
        ShutdownKind::PowerOff,
        "the machine was reset".to_owned(),
    )))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use image_format::disk::{self, DISK_BYTES, Guids};
    use power_cuts::Recorder;

    use super::*;
    use crate::fixture;

    fn in_use() -> File {
        let mut disk = tempfile::tempfile().unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        let guids = Guids { disk: [1; 16], partitions: [1, 2, 3, 4, 5, 6].map(|n| [n; 16]) };
        disk::write_table(&mut disk, 512, &guids).unwrap();
        partition::finish(&mut disk).unwrap();
        fixture::format(&mut disk, disk::start(&STATE), "old");
        fixture::mount(&mut disk, disk::start(&STATE));
        disk
    }

    #[test]
    fn a_reset_survives_power_cuts() {
        let options = Reset { keep_data: true, power_off: false };
        let state = disk::start(&STATE);
        let mut recorder = Recorder::new(in_use());
        write_order(&mut recorder, DISK_BYTES, options).unwrap();
        wipe::zero(&mut recorder, state..state + (1 << 20)).unwrap();
        fixture::format(&mut recorder, state, "new");
        fixture::mount(&mut recorder, state);
        partition::finish(&mut recorder).unwrap();
        // The next config is stored.
        write_at(&mut recorder, state + (2 << 20), &[1]).unwrap();
        power_cuts::check("reset", &recorder.log(), &in_use, &|disk| {
            let found = content::read(disk, DISK_BYTES).map_err(|error| error.to_string())?;
            let mut is_stored = [0];
            disk.read_exact_at(&mut is_stored, state + (2 << 20)).unwrap();
            match (found, fixture::label(disk, state).0.as_str()) {
                (Content::Reset(_), _) if is_stored == [1] => Err("the next config is lost".to_owned()),
                (Content::Slipway, "old" | "new") => Ok(()),
                (Content::Reset(found), _) if found == options => Ok(()),
                (found, label) => Err(format!("{found}, STATE is {label:?}")),
            }
        });
    }

    #[test]
    fn only_a_disk_in_use_can_be_reset() {
        let mut disk = tempfile::tempfile().unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        let error =
            write_order(&mut disk, DISK_BYTES, Reset { keep_data: false, power_off: false }).unwrap_err();
        assert!(error.to_string().contains("cannot be reset"), "{error}");
    }
}
