//! Chooses the disk that a mirror is rebuilt on. Pure.

use machine_config::machine::DiskSelector;

use super::election::{Elected, Half};
use crate::choice::{Disk, list_contents};
use crate::content::Content;
use crate::select::matches;

#[derive(Debug, PartialEq)]
pub(super) enum Plan<'a> {
    Both([&'a Half; 2]),
    /// Without a `partner`, the text says why.
    One {
        role: usize,
        source: &'a Half,
        partner: Result<&'a Disk, String>,
    },
}

/// `None` if no disk is current.
pub(super) fn plan<'a>(
    elected: &Elected<'a>,
    disks: &'a [Disk],
    selectors: &[DiskSelector],
) -> Option<Plan<'a>> {
    let partner = |source: &Disk| {
        // The source uses up one selector.
        let used = selectors.iter().position(|selector| matches(selector, source));
        let free =
            || selectors.iter().enumerate().filter(|(n, _)| Some(*n) != used).map(|(_, selector)| selector);
        let selected =
            Vec::from_iter(disks.iter().filter(|disk| *disk != source && free().any(|it| matches(it, disk))));
        let stale = selected.iter().find(|disk| elected.stale.iter().any(|half| half.disk == ***disk));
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
    let one = |role, source: &'a Half| Plan::One { role, source, partner: partner(&source.disk) };
    // Paths change between boots, so only a serial number replaces a disk that works.
    let is_wanted = |half: &Half| selectors.iter().any(|it| !it.is_unique() || matches(it, &half.disk));
    let is_replaced = |old, source: &Half| {
        elected.record.raid.is_some() && !is_wanted(old) && is_wanted(source) && partner(&source.disk).is_ok()
    };
    Some(match elected.current {
        [Some(first), Some(second)] if is_replaced(second, first) => one(0, first),
        [Some(first), Some(second)] if is_replaced(first, second) => one(1, second),
        [Some(first), Some(second)] => Plan::Both([first, second]),
        [Some(source), None] => one(0, source),
        [None, Some(source)] => one(1, source),
        [None, None] => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::election::tests::pair;
    use super::super::election::{Verdict, elect};
    use super::*;
    use crate::choice::tests::disk;

    /// `c` is a blank disk.
    fn outcome(halves: &[&Half], selected: [&str; 2]) -> String {
        let halves = Vec::from_iter(halves.iter().copied().cloned());
        let disks =
            Vec::from_iter(halves.iter().map(|half| half.disk.clone()).chain([disk("c", Content::Blank)]));
        let Verdict::Elected(elected) = elect(&halves) else { return "wait".to_owned() };
        match plan(&elected, &disks, &selected.map(|name| DiskSelector::Serial(format!("S-{name}")))).unwrap()
        {
            Plan::Both(_) => "both".to_owned(),
            Plan::One { source, partner, .. } => {
                format!("{} to {}", source.disk.serial, partner.map_or("none", |it| &it.serial))
                    .replace("S-", "")
            }
        }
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
}
