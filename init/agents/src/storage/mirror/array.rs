//! The kernel's RAID 1 by dm-raid. Its superblocks lie in META, so each half is a whole volume.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use image_format::disk::META;
use node_sys::dm;

use crate::storage::volume::{DATA, STATE, Volume};
use crate::storage::{StorageError, device, encryption, find_partition, format, wipe};

/// Of each volume in META.
const SHARE: u64 = 4 << 20;
const VOLUMES: [(Volume, u64); 2] = [(STATE, 0), (DATA, SHARE)];

fn name(volume: &Volume) -> String {
    format!("{}-mirror", volume.label)
}

fn create(name: &str, kind: &str, bytes: u64, parameters: &str) -> Result<PathBuf, StorageError> {
    dm::create(name, dm::Target { kind, sectors: bytes >> 9, parameters })
        .map_err(device("creating", name.as_ref()))
}

/// Removes the devices of an earlier attempt.
pub(super) fn stop() -> Result<(), StorageError> {
    for (volume, _) in &VOLUMES {
        encryption::close(volume)?;
        for name in ["", "-0", "-1"].map(|end| name(volume) + end) {
            dm::remove(&name).map_err(device("removing", name.as_ref()))?;
        }
    }
    Ok(())
}

/// Returns the devices of STATE and DATA. DATA must not outgrow the disk that is away.
pub(super) fn start_alone(disk: &Path, data_bytes: u64) -> Result<[PathBuf; 2], StorageError> {
    let data = format!("{} 0", find_partition(disk, DATA.label)?.display());
    Ok([find_partition(disk, STATE.label)?, create(&name(&DATA), "linear", data_bytes, &data)?])
}

/// A rebuild begins with new superblocks, because the kernel does not know what a disk has done alone.
pub(super) fn start(
    disks: [&Path; 2],
    rebuilding: Option<usize>,
    data_bytes: u64,
) -> Result<[PathBuf; 2], StorageError> {
    let [state, data] = VOLUMES.map(|(volume, at)| {
        let mut table =
            rebuilding.map_or("raid1 1 0 2".to_owned(), |member| format!("raid1 3 0 rebuild {member} 2"));
        let mut bytes = if volume.grows { data_bytes } else { u64::MAX };
        for (member, disk) in disks.iter().enumerate() {
            let (meta, half) = (find_partition(disk, META.name)?, find_partition(disk, volume.label)?);
            if rebuilding.is_some() {
                let clear =
                    |mut file: File| wipe::zero(&mut file, at..at + SHARE).and_then(|()| file.sync_all());
                File::options().write(true).open(&meta).and_then(clear).map_err(device("clearing", &meta))?;
            }
            let share = create(
                &format!("{}-{member}", name(&volume)),
                "linear",
                SHARE,
                &format!("{} {}", meta.display(), at >> 9),
            )?;
            table += &format!(" {} {}", share.display(), half.display());
            bytes = bytes.min(format::size(&half)?);
        }
        create(&name(&volume), "raid", bytes, &table)
    });
    Ok([state?, data?])
}

/// Lets the running system read from either of two slots with the same contents.
pub(crate) fn mirror_root([first, second]: [&Path; 2]) -> Result<(), StorageError> {
    let table = format!("raid1 2 0 nosync 2 - {} - {}", first.display(), second.display());
    let both = create("slot-mirror", "raid", format::size(first)?, &table)?.display().to_string();
    // The second and third word are the devices of the data and the hashes.
    let change = |table: &str| {
        Vec::from_iter(
            table.split(' ').enumerate().map(|(n, word)| if matches!(n, 1 | 2) { &both } else { word }),
        )
        .join(" ")
    };
    dm::change_read_only("slot", "verity", change).map_err(device("mirroring", "/".as_ref()))
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Health {
    pub has_failed: [bool; 2],
    /// In per cent, until both disks have the same data.
    pub copied: Option<u64>,
}

pub(super) fn health() -> Result<Health, StorageError> {
    let mut health = Health::default();
    for name in VOLUMES.map(|(volume, _)| name(&volume)) {
        let added =
            dm::status(&name).and_then(|status| health.add(&status).ok_or_else(|| io::Error::other(status)));
        added.map_err(device("reading the status of", name.as_ref()))?;
    }
    Ok(health)
}

impl Health {
    /// Such as `raid1 2 Aa 512/4096 recover 0 0 -`.
    fn add(&mut self, status: &str) -> Option<()> {
        let mut words = status.split(' ').skip(2);
        let (letters, (done, all)) = (words.next()?, words.next()?.split_once('/')?);
        self.has_failed
            .iter_mut()
            .zip(letters.chars())
            .for_each(|(has_failed, letter)| *has_failed |= letter == 'D');
        if letters != "AA" || done != all {
            self.copied = Some(done.parse::<u64>().ok()?.saturating_mul(100).checked_div(all.parse().ok()?)?);
        }
        Some(())
    }
}
