//! Mirrors of 0.3.0, until they migrate. They use dm-raid with its superblocks in META, and are not rebuilt.
//!
//! Each change of the members has a random name in the history of the disks that were present. A disk is stale if another
//! one has continued its history. 0.3.0 reads all of this after a rollback.

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};

use image_format::disk::META;
use node_sys::dm;
use serde::{Deserialize, Serialize};

use super::election::{Elected, Half, Verdict};
use crate::volume::{DATA, STATE, Volume};
use crate::{Guid, StorageError, device, find_partition, format};

const HISTORY_MAX: usize = 1000;
/// Of each volume in META.
const SHARE: u64 = 4 << 20;
const VOLUMES: [(Volume, u64); 2] = [(STATE, 0), (DATA, SHARE)];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DmRaid {
    pub(crate) id: Guid,
    pub(crate) members: [Option<Guid>; 2],
    /// The member that lacks data.
    rebuilding: Option<usize>,
    data_bytes: u64,
    history: Vec<u64>,
    /// The last changes of disks that have run alone, once 0.3.0 has asked about them.
    rivals: Vec<u64>,
}

impl DmRaid {
    fn last(&self) -> u64 {
        self.history.last().copied().unwrap_or_default()
    }

    pub(super) fn drop_member(&mut self, member: usize) {
        (self.members[member], self.rebuilding) = (None, None);
        self.history.push(RandomState::new().hash_one(()));
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
    }

    fn continues(&self, other: &Self) -> bool {
        self.history.contains(&other.last())
    }

    fn was_chosen_over(&self, other: &Self) -> bool {
        self.rivals.contains(&other.last())
            && !other.rivals.is_empty()
            && !other.rivals.contains(&self.last())
    }

    /// Returns the devices of STATE and DATA.
    pub(super) fn start(&self, disks: &[&Path]) -> Result<[PathBuf; 2], StorageError> {
        if let [disk] = disks {
            let data = format!("{} 0", find_partition(disk, DATA.label)?.display());
            return Ok([
                find_partition(disk, STATE.label)?,
                create(&name(&DATA), "linear", self.data_bytes, &data)?,
            ]);
        }
        let [state, data] = VOLUMES.map(|(volume, at)| {
            let mut table = "raid1 1 0 2".to_owned();
            let mut bytes = if volume.grows { self.data_bytes } else { u64::MAX };
            for (member, disk) in disks.iter().enumerate() {
                let (meta, half) = (find_partition(disk, META.name)?, find_partition(disk, volume.label)?);
                let place = format!("{} {}", meta.display(), at >> 9);
                let share = create(&format!("{}-{member}", name(&volume)), "linear", SHARE, &place)?;
                table += &format!(" {} {}", share.display(), half.display());
                bytes = bytes.min(format::size(&half)?);
            }
            create(&name(&volume), "raid", bytes, &table)
        });
        Ok([state?, data?])
    }
}

pub(super) fn elect<'a>(halves: &[&'a Half]) -> Verdict<'a> {
    let mut all =
        Vec::from_iter(halves.iter().filter_map(|half| Some((*half, half.record.dm_raid.as_ref()?))));
    all.sort_by_key(|(half, _)| std::cmp::Reverse(half.record.serial));
    let is_newest = |own: &DmRaid| all.iter().all(|(_, it)| own.continues(it) || own.was_chosen_over(it));
    let Some((newest, mirror)) = all.iter().copied().find(|(_, own)| is_newest(own)) else {
        return Verdict::SplitBrain(halves.to_vec());
    };
    let earlier = || all.iter().filter(|(_, it)| mirror.continues(it)).map(|(half, _)| *half);
    let current = [0, 1].map(|member| {
        earlier().find(|half| Some(half.guid) == mirror.members[member] && mirror.rebuilding != Some(member))
    });
    let stale = earlier().filter(|half| !current.contains(&Some(*half))).collect();
    match current {
        [None, None] => Verdict::Incomplete,
        _ => Verdict::Elected(Elected { current, stale, record: &newest.record }),
    }
}

fn name(volume: &Volume) -> String {
    format!("{}-mirror", volume.label)
}

fn create(name: &str, kind: &str, bytes: u64, parameters: &str) -> Result<PathBuf, StorageError> {
    dm::create(name, dm::Target { kind, sectors: bytes >> 9, parameters })
        .map_err(device("creating", name.as_ref()))
}

pub(super) fn stop() -> Result<(), StorageError> {
    let mut names = VOLUMES.iter().flat_map(|(volume, _)| ["", "-0", "-1"].map(|end| name(volume) + end));
    names.try_for_each(|name| dm::remove(&name).map_err(device("removing", name.as_ref())))
}

/// Whether a member of a mirror with two disks has failed or lacks data.
pub(super) fn is_behind(member: usize) -> Result<bool, StorageError> {
    let mut is_behind = false;
    for name in VOLUMES.map(|(volume, _)| name(&volume)) {
        // Such as `raid1 2 Aa 512/4096 recover 0 0 -`.
        let status = dm::status(&name).map_err(device("reading the status of", name.as_ref()))?;
        let letter = |member| status.split(' ').nth(2)?.chars().nth(member);
        is_behind |= matches!((letter(member), letter(member ^ 1)), (Some('D'), _) | (Some('a'), Some('A')));
    }
    Ok(is_behind)
}

#[cfg(test)]
mod tests {
    use super::super::election::tests::{outcome, pair};
    use super::*;
    use crate::record::Record;

    #[test]
    fn a_disk_of_the_last_release_is_stale_if_the_other_has_continued_its_history() {
        let mirror =
            DmRaid { members: [Some([0; 16]), Some([1; 16])], history: vec![0, 5], ..DmRaid::default() };
        let record = Record { dm_raid: Some(mirror), ..Record::default() };
        let [a, b] = pair().map(|half| Half { record: record.clone(), superblocks: [None; 2], ..half });
        let alone = |half: &Half, other| {
            let mut half = half.clone();
            half.record.dm_raid.as_mut().unwrap().drop_member(other);
            half
        };
        assert_eq!(outcome([&a, &b]), "ab>");
        assert_eq!(outcome([&a, &alone(&b, 0)]), "b>a");
        assert_eq!(outcome([&alone(&a, 1), &alone(&b, 0)]), "ask");
        assert_eq!(outcome([&pair()[0], &b]), "ask", "a disk that has missed the migration");
    }
}
