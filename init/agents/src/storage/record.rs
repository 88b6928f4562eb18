//! What a machine with encrypted or mirrored disks knows before it can read STATE. Whoever has the disk can change it.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use image_format::disk_record::{self, COPY_BYTES, PLACES};
use machine_config::PlainConfig;
use serde::{Deserialize, Serialize};

use super::encryption::Keys;
use super::mirror::Mirror;
use super::partition::{Disk, write_at};
use super::{StorageError, device};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Record {
    /// Grows with each change.
    pub serial: u64,
    /// A text, so that the keys stay readable if a setting is not.
    pub config: String,
    /// The MAC address of the NIC in use.
    pub nic: Option<String>,
    /// STATE has a config.
    pub is_in_use: bool,
    pub keys: Option<Keys>,
    pub mirror: Option<Mirror>,
}

impl Record {
    pub(crate) fn load(path: &Path) -> Result<Option<Self>, StorageError> {
        File::open(path)
            .and_then(|mut disk| Self::read(&mut disk))
            .map_err(device("reading the record of", path))
    }

    pub(super) fn read(disk: &mut (impl Read + Seek)) -> io::Result<Option<Self>> {
        Ok(disk_record::read(disk)?.map(|(_, document)| serde_json::from_slice(&document)).transpose()?)
    }

    pub(super) fn store(&self, path: &Path) -> Result<(), StorageError> {
        let disk = File::options().read(true).write(true).open(path);
        disk.and_then(|mut disk| self.write(&mut disk)).map_err(device("writing the record of", path))
    }

    /// The copy that counts is written last.
    fn write(&self, disk: &mut impl Disk) -> io::Result<()> {
        let (copy, mut places) = (disk_record::encode(&serde_json::to_vec(self)?)?, PLACES);
        let present = disk_record::read(disk)?.map(|(place, _)| place);
        places.sort_by_key(|place| Some(*place) == present);
        places.iter().try_for_each(|place| write_at(disk, *place, &copy).and_then(|()| disk.sync()))
    }

    pub(super) fn has_layers(&self) -> bool {
        self.keys.is_some() || self.mirror.is_some()
    }

    pub(crate) fn config(&self) -> Option<PlainConfig> {
        PlainConfig::parse(&self.config).ok()
    }
}

/// Nothing can decrypt the machine's disks afterwards.
pub(super) fn clear(disk: &mut impl Disk) -> io::Result<()> {
    if disk_record::read(disk)?.is_none() {
        return Ok(());
    }
    PLACES.iter().try_for_each(|place| write_at(disk, *place, &vec![0; COPY_BYTES]))?;
    disk.sync()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::super::power_cuts::{self, Recorder};
    use super::*;

    #[test]
    fn a_power_cut_leaves_the_old_or_the_new_record_also_after_a_torn_copy() {
        let [old, new] = ["a", "b"].map(|text| Record { config: text.repeat(100_000), ..Record::default() });
        for torn in PLACES.into_iter().chain([0]) {
            let start = || {
                let mut disk = tempfile::tempfile().unwrap();
                disk.set_len(1 << 20).unwrap();
                old.write(&mut disk).unwrap();
                write_at(&mut disk, torn + 512, &[7]).unwrap();
                disk
            };
            let mut recorder = Recorder::new(start());
            new.write(&mut recorder).unwrap();
            // Stands for the next step, which relies on both copies.
            write_at(&mut recorder, 0, &[1]).unwrap();
            power_cuts::check("writing the record", &recorder.log(), &start, &|disk| {
                let [front, first, second] = [0, PLACES[0], PLACES[1]].map(|at| {
                    let mut bytes = vec![0; COPY_BYTES];
                    disk.read_exact_at(&mut bytes, at).unwrap();
                    bytes
                });
                match Record::read(disk) {
                    Ok(Some(found)) if found == new && first == second => Ok(()),
                    Ok(Some(found)) if front[0] == 0 && (found == old || found == new) => Ok(()),
                    _ => Err("a copy is missing".to_owned()),
                }
            });
        }
    }
}
