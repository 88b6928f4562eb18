//! The keys and settings that a machine needs before it can read STATE. The record is not signed, so a thief can forge it.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use gptman::GPT;
use image_format::disk::{self, META};
use image_format::disk_record::{self, COPY_BYTES, PLACES, SECOND_LAYOUT};
use machine_config::PlainConfig;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::encryption::Keys;
use super::layout::Version;
use super::mirror::{DmRaid, Raid};
use super::partition::{Disk, write_at};
use super::{Guid, StorageError, device};

/// The place of the copy in META, which survives a reflash.
const COPY_IN_META: u64 = 12 << 20;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Record {
    /// Grows with each change.
    pub serial: u64,
    /// A text, so that the keys stay readable if a setting is not.
    pub config: String,
    /// The MAC address of the NIC in use.
    pub nic: Option<String>,
    /// STATE has a config.
    pub is_in_use: bool,
    pub keys: Option<Keys>,
    #[serde(rename = "mirror")]
    pub dm_raid: Option<DmRaid>,
    // 0.3.0 ignores the rest.
    #[serde(default)]
    pub version: Version,
    pub raid: Option<Raid>,
    /// While the partition table and the headers change: the disk with the current data.
    pub headers_from: Option<Guid>,
    #[serde(default)]
    pub small_state_is_on_data: bool,
    /// The other disks in a split brain, once the machine has asked about them.
    #[serde(default)]
    pub rivals: Vec<Guid>,
    /// Disks with older data of this machine. They are neither used nor overwritten.
    #[serde(default)]
    pub rejected: Vec<Guid>,
}

impl Record {
    pub fn load(path: &Path) -> Result<Option<Self>, StorageError> {
        File::open(path)
            .and_then(|mut disk| Self::read(&mut disk))
            .map_err(device("reading the record of", path))
    }

    pub fn read(disk: &mut (impl Read + Seek)) -> io::Result<Option<Self>> {
        disk_record::read(disk)?.map(|(_, document)| Self::parse(&document)).transpose()
    }

    pub fn parse(document: &[u8]) -> io::Result<Self> {
        let document: Value = serde_json::from_slice(document)?;
        Ok(Self::deserialize(document.get(SECOND_LAYOUT).unwrap_or(&document))?)
    }

    pub(super) fn store(&self, path: &Path) -> Result<(), StorageError> {
        open(path).and_then(|mut disk| self.write(&mut disk)).map_err(device("writing the record of", path))
    }

    pub(super) fn write(&self, disk: &mut impl Disk) -> io::Result<()> {
        let document = match self.version {
            Version::First => json!(self),
            Version::Second => json!({ SECOND_LAYOUT: self }),
        };
        write_twice(disk, PLACES, &document)?;
        guid_with_meta(disk).map_or(Ok(()), |guid| write_twice(disk, places_in_meta(), &json!((guid, self))))
    }

    pub(super) fn has_layers(&self) -> bool {
        self.keys.is_some() || self.is_mirrored()
    }

    pub fn is_mirrored(&self) -> bool {
        self.mirror_id().is_some()
    }

    pub(super) fn mirror_id(&self) -> Option<Guid> {
        self.raid.as_ref().map(|raid| raid.id).or(self.dm_raid.as_ref().map(|mirror| mirror.id))
    }

    /// The disks of its mirror.
    pub(super) fn members(&self) -> impl Iterator<Item = Guid> {
        let old = self.dm_raid.iter().flat_map(|mirror| mirror.members).flatten();
        old.chain(self.raid.iter().flat_map(|raid| raid.members.iter().copied()))
    }

    pub fn config(&self) -> Option<PlainConfig> {
        PlainConfig::parse(&self.config).ok()
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).open(path)
}

/// The copy that counts is written last.
fn write_twice(disk: &mut impl Disk, mut places: [u64; 2], document: &Value) -> io::Result<()> {
    let copy = disk_record::encode(&serde_json::to_vec(document)?)?;
    // A write repairs an unreadable sector.
    let present = disk_record::read_at(disk, places).ok().flatten().map(|(place, _)| place);
    places.sort_by_key(|place| Some(*place) == present);
    places.iter().try_for_each(|place| write_at(disk, *place, &copy).and_then(|()| disk.sync()))
}

fn places_in_meta() -> [u64; 2] {
    [0, COPY_BYTES as u64].map(|at| disk::start(&META) + COPY_IN_META + at)
}

/// The GUID of a disk that has META.
fn guid_with_meta(disk: &mut (impl Read + Seek)) -> Option<Guid> {
    let table = GPT::find_from(disk).ok()?;
    let (_, meta) = table.iter().find(|(_, it)| it.is_used() && it.partition_name.as_str() == META.name)?;
    (meta.starting_lba.checked_mul(table.sector_size)? == disk::start(&META))
        .then_some(table.header.disk_guid)
}

/// The GUID that the disk had, and its record. Reads the place of META, also if the table lacks that partition.
pub(super) fn read_copy(disk: &mut (impl Read + Seek)) -> io::Result<Option<(Guid, Record)>> {
    Ok(disk_record::read_at(disk, places_in_meta())?
        .map(|(_, copy)| serde_json::from_slice(&copy))
        .transpose()?)
}

/// 0.3.0 changes the record without its copy.
pub(super) fn update_copy(path: &Path) -> Result<(), StorageError> {
    let update = |mut disk: File| {
        let Some(guid) = guid_with_meta(&mut disk) else { return Ok(()) };
        match Record::read(&mut disk)?.map(|record| (guid, record)) {
            wanted if read_copy(&mut disk).is_ok_and(|found| found == wanted) => Ok(()),
            Some(wanted) => write_twice(&mut disk, places_in_meta(), &json!(wanted)),
            None => clear_copy(&mut disk),
        }
    };
    open(path).and_then(update).map_err(device("copying the record of", path))
}

/// Afterwards, only LUKS2 headers have the machine's secret.
pub(super) fn clear(disk: &mut impl Disk) -> io::Result<()> {
    guid_with_meta(disk).map_or(Ok(()), |_| clear_copy(disk))?;
    clear_at(disk, PLACES)
}

pub(super) fn clear_copy(disk: &mut impl Disk) -> io::Result<()> {
    clear_at(disk, places_in_meta())
}

fn clear_at(disk: &mut impl Disk, places: [u64; 2]) -> io::Result<()> {
    if disk_record::read_at(disk, places).is_ok_and(|found| found.is_none()) {
        return Ok(());
    }
    places.iter().try_for_each(|place| write_at(disk, *place, &vec![0; COPY_BYTES]))?;
    disk.sync()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use power_cuts::Recorder;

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
