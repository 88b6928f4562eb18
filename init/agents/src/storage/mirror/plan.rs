//! Decides which disks form the mirror, and which of them has the newest data. Pure, but for the names of changes.
//!
//! Each change of the members gets a random name in the history of the disks that are present. A disk is stale if another
//! one has continued its history. If neither has, both have run alone.

use std::hash::{BuildHasher as _, RandomState};

use machine_config::machine::DiskSelector;
use serde::{Deserialize, Serialize};

use crate::storage::choice::{Disk, list_contents};
use crate::storage::content::Content;
use crate::storage::select::matches;

/// A disk that has missed more changes counts as one that has run alone.
const HISTORY_MAX: usize = 1000;

pub(super) type Guid = [u8; 16];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Mirror {
    /// The GUID of its first disk.
    pub(in crate::storage) id: Guid,
    pub(super) members: [Option<Guid>; 2],
    /// The member that lacks data.
    pub(super) rebuilding: Option<usize>,
    pub(super) data_bytes: u64,
    pub(super) history: Vec<u64>,
    /// The last changes of disks that have run alone, once the machine has asked about them.
    pub(super) rivals: Vec<u64>,
}

impl Mirror {
    pub(super) fn new(first: Guid, data_bytes: u64) -> Self {
        Self {
            id: first,
            members: [Some(first), None],
            rebuilding: None,
            data_bytes,
            history: vec![0],
            rivals: Vec::new(),
        }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.members.iter().all(Option::is_some) && self.rebuilding.is_none()
    }

    pub(super) fn last(&self) -> u64 {
        self.history.last().copied().unwrap_or_default()
    }

    /// A new member has no data yet.
    pub(super) fn set_member(&mut self, member: usize, guid: Option<Guid>) {
        self.members[member] = guid;
        self.rebuilding = guid.map(|_| member);
        self.note_change();
    }

    pub(super) fn finish_rebuild(&mut self) {
        if self.rebuilding.take().is_some() {
            self.note_change();
        }
    }

    /// Returns false unless the other member has all data.
    pub(in crate::storage) fn drop_member(&mut self, member: usize) -> bool {
        let is_spare = self.members.iter().all(Option::is_some) && self.rebuilding != Some(member ^ 1);
        if is_spare {
            self.set_member(member, None);
        }
        is_spare
    }

    fn note_change(&mut self) {
        self.history.push(RandomState::new().hash_one(()));
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
    }

    fn continues(&self, other: &Self) -> bool {
        self.history.contains(&other.last())
    }

    /// The operator has answered the question by a boot without `other`.
    fn was_chosen_over(&self, other: &Self) -> bool {
        self.rivals.contains(&other.last())
            && !other.rivals.is_empty()
            && !other.rivals.contains(&self.last())
    }
}

/// A disk that is or was a member.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Half {
    pub disk: Disk,
    pub guid: Guid,
    pub mirror: Mirror,
}

#[derive(Debug, PartialEq)]
pub(super) enum Plan<'a> {
    Both([&'a Disk; 2]),
    /// `member` is the place of the disk with the data. Without a `partner`, the text says why.
    One {
        member: usize,
        source: &'a Disk,
        partner: Result<&'a Disk, String>,
    },
    /// The only disk has not been rebuilt yet.
    Incomplete,
}

/// `None` if several disks have run alone.
pub(super) fn newest(halves: &[Half]) -> Option<&Half> {
    halves.iter().find(|it| {
        halves
            .iter()
            .all(|other| it.mirror.continues(&other.mirror) || it.mirror.was_chosen_over(&other.mirror))
    })
}

pub(super) fn plan<'a>(
    mirror: &Mirror,
    halves: &'a [Half],
    disks: &'a [Disk],
    selectors: &[DiskSelector],
) -> Plan<'a> {
    let earlier = || halves.iter().filter(|half| mirror.continues(&half.mirror));
    let complete = [0, 1].map(|member| {
        let half = earlier().find(|half| Some(half.guid) == mirror.members[member]);
        half.filter(|_| mirror.rebuilding != Some(member)).map(|half| &half.disk)
    });
    let partner = |source: &Disk| {
        // The source uses up one selector.
        let used = selectors.iter().position(|selector| matches(selector, source));
        let free =
            || selectors.iter().enumerate().filter(|(n, _)| Some(*n) != used).map(|(_, selector)| selector);
        let selected =
            Vec::from_iter(disks.iter().filter(|disk| *disk != source && free().any(|it| matches(it, disk))));
        let stale = selected.iter().find(|disk| earlier().any(|half| half.disk == ***disk));
        let blank = Vec::from_iter(
            selected.iter().filter(|disk| matches!(disk.content, Content::Blank | Content::Unfinished)),
        );
        match (stale, &blank[..]) {
            (Some(disk), _) | (None, &[disk]) => Ok(*disk),
            (None, []) if selected.is_empty() => Err(format!(
                "no other disk has the {}",
                Vec::from_iter(free().map(ToString::to_string)).join(" or the ")
            )),
            (None, []) => Err(format!(
                "{}; run slipway disk wipe, and reboot",
                list_contents(&Vec::from_iter(selected.iter().copied().cloned()))
            )),
            _ => Err("several blank disks fit: select one by `serial`".to_owned()),
        }
    };
    let one = |member, source| Plan::One { member, source, partner: partner(source) };
    // Paths change between boots, so only a serial number replaces a disk that works.
    let is_wanted = |disk| selectors.iter().any(|selector| !selector.is_unique() || matches(selector, disk));
    let is_replaced = |old, source| !is_wanted(old) && is_wanted(source) && partner(source).is_ok();
    match complete {
        [Some(first), Some(second)] if is_replaced(second, first) => one(0, first),
        [Some(first), Some(second)] if is_replaced(first, second) => one(1, second),
        [Some(first), Some(second)] => Plan::Both([first, second]),
        [Some(source), None] => one(0, source),
        [None, Some(source)] => one(1, source),
        [None, None] => Plan::Incomplete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::choice::tests::disk;

    fn pair() -> [Half; 2] {
        let mut mirror = Mirror::new([0; 16], 1);
        mirror.set_member(1, Some([1; 16]));
        mirror.finish_rebuild();
        [("a", 0), ("b", 1)].map(|(name, n)| Half {
            disk: disk(name, Content::Slipway),
            guid: [n; 16],
            mirror: mirror.clone(),
        })
    }

    /// `c` is a blank disk. The order of the disks must not matter.
    fn outcome(halves: &[&Half], selected: [&str; 2]) -> String {
        let decide = |halves: Vec<Half>| {
            let disks = Vec::from_iter(
                halves.iter().map(|half| half.disk.clone()).chain([disk("c", Content::Blank)]),
            );
            let selectors = selected.map(|name| DiskSelector::Serial(format!("S-{name}")));
            match newest(&halves).map(|half| plan(&half.mirror, &halves, &disks, &selectors)) {
                None => "ask".to_owned(),
                Some(Plan::Incomplete) => "wait".to_owned(),
                Some(Plan::Both(_)) => "both".to_owned(),
                Some(Plan::One { source, partner, .. }) => {
                    format!("{} to {}", source.serial, partner.map_or("none", |it| &it.serial))
                        .replace("S-", "")
                }
            }
        };
        let all = || halves.iter().copied().cloned();
        assert_eq!(decide(all().collect()), decide(all().rev().collect()));
        decide(all().collect())
    }

    #[test]
    fn only_a_named_blank_disk_replaces_a_member() {
        let [a, b] = &pair();
        assert_eq!(outcome(&[a, b], ["a", "b"]), "both");
        assert_eq!(outcome(&[a, b], ["a", "typo"]), "both");
        assert_eq!(outcome(&[a, b], ["c", "b"]), "b to c");
        assert_eq!(outcome(&[b], ["a", "b"]), "b to none");
        assert_eq!(outcome(&[a], ["a", "c"]), "a to c");
    }

    #[test]
    fn a_stale_disk_loses_whichever_records_a_power_cut_has_left() {
        let [stale, mut alone] = pair();
        assert!(alone.mirror.drop_member(0) && !alone.mirror.drop_member(1));
        let mut source = alone.clone();
        source.mirror.set_member(0, Some(stale.guid));
        assert!(!source.mirror.drop_member(1));
        let rebuilding = Half { mirror: source.mirror.clone(), ..stale.clone() };
        for halves in [[&stale, &alone], [&stale, &source], [&rebuilding, &alone], [&rebuilding, &source]] {
            assert_eq!(outcome(&halves, ["a", "b"]), "b to a");
        }
        assert_eq!(outcome(&[&rebuilding], ["a", "b"]), "wait");
        source.mirror.finish_rebuild();
        assert_eq!(outcome(&[&rebuilding, &source], ["a", "b"]), "both");
    }

    #[test]
    fn after_both_ran_alone_the_operator_chooses_and_the_other_stays_untouched() {
        let [mut a, mut b] = pair();
        assert!(a.mirror.drop_member(1) && b.mirror.drop_member(0));
        assert_eq!(outcome(&[&a, &b], ["a", "b"]), "ask");
        a.mirror.rivals = vec![b.mirror.last()];
        assert_eq!(outcome(&[&a, &b], ["a", "b"]), "ask");
        b.mirror.rivals = vec![a.mirror.last()];
        assert_eq!(outcome(&[&a, &b], ["a", "b"]), "ask");
        b.mirror.set_member(0, None);
        assert_eq!(outcome(&[&a, &b], ["a", "b"]), "b to none");
    }
}
