//! Decides which disks have the newest data, by md's event counters. Pure.
//!
//! mdadm would also take the disk with more events if each one has run alone, and the other's writes would be lost in the
//! rebuild. Here an operator chooses then.

use super::dm_raid;
use super::superblock::Superblock;
use crate::Guid;
use crate::choice::Disk;
use crate::record::Record;

/// A disk that is or was in a mirror of this machine.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Half {
    pub disk: Disk,
    pub guid: Guid,
    pub record: Record,
    /// Of the arrays that its record names.
    pub superblocks: [Option<Superblock>; 2],
}

#[derive(Debug, PartialEq)]
pub(super) enum Verdict<'a> {
    Elected(Elected<'a>),
    /// Several disks may have data that the others lack.
    SplitBrain(Vec<&'a Half>),
    /// No disk has all data.
    Incomplete,
}

#[derive(Debug, PartialEq)]
pub(super) struct Elected<'a> {
    /// By their roles in the arrays. At least one is there.
    pub current: [Option<&'a Half>; 2],
    /// May be overwritten. Disks in neither list stay untouched.
    pub stale: Vec<&'a Half>,
    pub record: &'a Record,
}

impl Half {
    fn complete(&self, array: usize) -> Option<Superblock> {
        self.superblocks[array].filter(|it| it.role.is_some())
    }

    pub(super) fn has_run_alone(&self) -> bool {
        self.superblocks.iter().flatten().any(|it| it.is_alone)
    }

    fn has_data(&self) -> bool {
        match self.record.headers_from {
            Some(source) => source == self.guid,
            None => self.record.dm_raid.is_some() || self.complete(0).or(self.complete(1)).is_some(),
        }
    }

    /// Its own record says that it waits for a copy of the data.
    fn is_target(&self) -> bool {
        self.record.headers_from.is_some_and(|source| source != self.guid)
            || self.record.raid.as_ref().is_some_and(|raid| raid.joining == Some(self.guid))
    }

    fn lists(&self, other: &Self) -> bool {
        self.record.raid.as_ref().is_some_and(|raid| raid.members.contains(&other.guid))
    }

    fn rejects(&self, other: &Self) -> bool {
        self.record.rejected.contains(&other.guid) && !other.record.rejected.contains(&self.guid)
    }
}

pub(super) fn elect(halves: &[Half]) -> Verdict<'_> {
    let standing = Vec::from_iter(halves.iter().filter(|it| !halves.iter().any(|other| other.rejects(it))));
    let with_data = Vec::from_iter(standing.iter().copied().filter(|it| it.has_data()));
    let Some(first) = with_data.first().copied() else { return Verdict::Incomplete };
    let arrays = |it: &Half| (it.record.mirror_id(), it.record.raid.as_ref().map(|raid| raid.uuid));
    let verdict = match with_data[..] {
        _ if with_data.iter().any(|it| arrays(it) != arrays(first)) => return Verdict::SplitBrain(with_data),
        _ if first.record.dm_raid.is_some() => dm_raid::elect(&with_data),
        [only] if only.record.headers_from.is_some() => {
            Verdict::Elected(Elected { current: [Some(only), None], stale: Vec::new(), record: &only.record })
        }
        _ => by_events(&with_data),
    };
    let Verdict::Elected(mut elected) = verdict else { return verdict };
    let current = Vec::from_iter(elected.current.into_iter().flatten());
    // Without a superblock, nothing shows that a member is the older one.
    let is_member = |it: &Half| current.iter().all(|own| own.lists(it)) && it.superblocks != [None; 2];
    elected.stale.extend(standing.into_iter().filter(|it| {
        !current.contains(it)
            && it.record.mirror_id() == elected.record.mirror_id()
            && (it.is_target() || is_member(it))
    }));
    Verdict::Elected(elected)
}

fn by_events<'a>(halves: &[&'a Half]) -> Verdict<'a> {
    let mut kept = halves.to_vec();
    for array in 0..2 {
        let complete = || halves.iter().filter_map(|half| Some((*half, half.complete(array)?)));
        let Some((newest, best)) = complete().max_by_key(|(_, it)| (it.events, it.is_alone)) else {
            return Verdict::Incomplete;
        };
        let has_own_writes = |(half, own): (&Half, Superblock)| match (newest.lists(half), own.is_alone) {
            (true, true) => best.is_alone,
            // It has replaced the newest disk by a third one.
            (true, false) => !half.lists(newest),
            (false, is_alone) => is_alone,
        };
        if complete().filter(|(half, _)| half.guid != newest.guid).any(has_own_writes) {
            return Verdict::SplitBrain(halves.to_vec());
        }
        // A power cut may have come between the two superblocks.
        let is_partner = |own: Superblock| {
            !best.is_alone
                && !own.is_alone
                && own.role != best.role
                && own.events.saturating_add(1) >= best.events
        };
        kept.retain(|half| {
            *half == newest || newest.lists(half) && half.complete(array).is_some_and(is_partner)
        });
    }
    let current = [0, 1]
        .map(|role| kept.iter().copied().find(|it| it.complete(1).is_some_and(|it| it.role == Some(role))));
    match current.into_iter().flatten().max_by_key(|it| it.record.serial) {
        Some(half) => Verdict::Elected(Elected { current, stale: Vec::new(), record: &half.record }),
        None => Verdict::Incomplete,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::choice::tests::disk;
    use crate::content::Content;
    use crate::mirror::Raid;

    /// The disks `a` and `b` of a whole mirror.
    pub(in crate::mirror) fn pair() -> [Half; 2] {
        let raid = Some(Raid { members: vec![[0; 16], [1; 16]], ..Raid::default() });
        [("a", 0), ("b", 1)].map(|(name, role)| Half {
            disk: disk(name, Content::Slipway),
            guid: [role as u8; 16],
            record: Record { raid: raid.clone(), ..Record::default() },
            superblocks: [Some(Superblock {
                uuid: [0; 16],
                events: 50,
                role: Some(role),
                is_alone: false,
                start: 0,
                length: 0,
            }); 2],
        })
    }

    fn at(half: &Half, events: u64, is_alone: bool) -> Half {
        Half {
            superblocks: half.superblocks.map(|it| it.map(|it| Superblock { events, is_alone, ..it })),
            ..half.clone()
        }
    }

    fn with(half: &Half, change: impl FnOnce(&mut Raid)) -> Half {
        let mut half = half.clone();
        change(half.record.raid.as_mut().unwrap());
        half
    }

    /// Such as `a>b` for a rebuild. The order of the disks must not matter.
    pub(in crate::mirror) fn outcome<const N: usize>(halves: [&Half; N]) -> String {
        let decide = |halves: Vec<Half>| {
            let names = |all: Vec<&Half>| String::from_iter(all.iter().map(|it| &it.disk.serial[2..]));
            match elect(&halves) {
                Verdict::SplitBrain(_) => "ask".to_owned(),
                Verdict::Incomplete => "wait".to_owned(),
                Verdict::Elected(it) => {
                    format!("{}>{}", names(it.current.into_iter().flatten().collect()), names(it.stale))
                }
            }
        };
        let all = || halves.into_iter().cloned();
        assert_eq!(decide(all().collect()), decide(all().rev().collect()));
        decide(all().collect())
    }

    #[test]
    fn a_stale_disk_and_an_older_copy_are_rebuilt() {
        let [a, b] = &pair();
        assert_eq!(outcome([a, b]), "ab>");
        assert_eq!(outcome([a, &at(b, 49, false)]), "ab>");
        assert_eq!(outcome([a, &at(b, 48, false)]), "a>b");
        assert_eq!(outcome([&at(a, 3, true), b]), "b>a", "a copy from before the second disk");
        assert_eq!(outcome([a, &at(b, 51, true)]), "b>a");
        assert_eq!(
            outcome([a, &at(b, 50, true)]),
            "b>a",
            "md lowers the counter when an array becomes clean"
        );
    }

    #[test]
    fn disks_that_have_both_moved_on_wait_for_the_operator() {
        let [a, b] = &pair();
        let (mut a, mut b) = (at(a, 90, true), at(b, 60, true));
        assert_eq!(outcome([&a, &b]), "ask");
        let with_third = with(&at(&b, 70, false), |raid| raid.members[0] = [2; 16]);
        assert_eq!(outcome([&a, &with_third]), "ask");
        assert_eq!(outcome([&a, &at(&with_third, 99, false)]), "ask");
        b.record.rejected = vec![a.guid];
        assert_eq!(outcome([&a, &b]), "b>", "the loser stays untouched");
        a.record.rejected = vec![b.guid];
        assert_eq!(outcome([&a, &b]), "ask");
    }

    #[test]
    fn a_disk_of_other_arrays_never_wins() {
        let [a, b] = &pair();
        let old = with(&at(b, 900, false), |raid| (raid.id, raid.uuid) = ([7; 16], [7; 16]));
        assert_eq!(outcome([a, &old]), "ask");
        let mut reset = a.clone();
        reset.record.rejected = vec![old.guid];
        assert_eq!(outcome([&reset, &old]), "a>");
        let replaced = with(&at(a, 90, false), |raid| raid.members[1] = [2; 16]);
        assert_eq!(outcome([&replaced, b]), "a>");
    }

    #[test]
    fn a_damaged_superblock_does_not_let_the_older_disk_overwrite() {
        let [a, b] = &pair();
        let mut newer = at(a, 90, true);
        newer.superblocks[1] = None;
        assert_eq!(outcome([&newer, b]), "wait");
        newer.superblocks[0] = None;
        assert_eq!(outcome([&newer, b]), "b>");
        assert_eq!(outcome([&with(&newer, |raid| raid.joining = Some(a.guid)), b]), "b>a");
    }

    #[test]
    fn each_step_of_new_arrays_leaves_one_source() {
        let [a, b] = &pair();
        let [mut source, mut target] = [a, b].map(|it| with(it, |raid| raid.uuid = [7; 16]));
        (source.record.headers_from, target.record.headers_from) = (Some(a.guid), Some(a.guid));
        assert_eq!(
            [outcome([a, &target]), outcome([&source, &target]), outcome([&target])],
            ["a>b", "a>b", "wait"]
        );
        source.record.headers_from = None;
        assert_eq!(outcome([&source, &target]), "a>b");
    }
}
