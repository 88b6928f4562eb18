//! Chooses the disk of a volume. Pure.
//!
//! The config selects a blank disk once. After that the machine finds it by its GUID, so a replaced disk never returns.

use machine_config::machine::DiskSelector;
use serde::{Deserialize, Serialize};
use trust::disk_secret::DiskSecret;

use crate::choice::{Disk, list_contents};
use crate::content::Content;
use crate::partition::MIN_DISK_BYTES;
use crate::select::matches;

/// Stored before the first write to the disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Record {
    pub selector: DiskSelector,
    pub guid: [u8; 16],
    /// The volume is never mounted before.
    pub is_formatted: bool,
    /// Of an adopted volume that is encrypted. DATA is encrypted then, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<DiskSecret>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice<'a> {
    Use(&'a Disk),
    /// With its GUID, if it has one already.
    Format(&'a Disk, Option<[u8; 16]>),
    Wait(String),
}

pub(super) fn choose<'a>(disks: &'a [Disk], selector: &DiskSelector, record: Option<&Record>) -> Choice<'a> {
    if let Some(record) = record {
        let is_own = |disk: &&Disk| matches!(disk.content, Content::Volume(_, guid) if guid == record.guid);
        let mut own: Vec<&Disk> = disks.iter().filter(is_own).collect();
        let has_clones = own.len() > 1;
        own.retain(|disk| !has_clones || selector.is_unique() && matches(selector, disk));
        match own[..] {
            [disk] if record.is_formatted => return Choice::Use(disk),
            [disk] => return Choice::Format(disk, Some(record.guid)),
            _ if has_clones => return Choice::Wait("several disks have it: detach the copies".to_owned()),
            // A spare disk of the same model must not take the place of a slow one.
            _ if record.is_formatted && record.selector == *selector && !selector.is_unique() => {
                return Choice::Wait(
                    "its disk is missing: attach it, or name a blank one by `serial` in `volumes`".to_owned(),
                );
            }
            _ => {}
        }
    }
    let selected = || disks.iter().filter(|disk| matches(selector, disk));
    let blank: Vec<&Disk> =
        selected().filter(|disk| matches!(disk.content, Content::Blank | Content::Unfinished)).collect();
    Choice::Wait(match blank[..] {
        [disk] if disk.bytes >= MIN_DISK_BYTES => return Choice::Format(disk, None),
        [disk] => format!("{} has less than {} MiB", disk.path.display(), MIN_DISK_BYTES >> 20),
        [] if selected().next().is_none() => format!("no disk has the {selector}: see slipway disks"),
        [] if selected().any(|disk| matches!(disk.content, Content::Volume(..))) => format!(
            "{}; slipway disk adopt keeps its data, and slipway disk wipe gives it up",
            list_contents(&Vec::from_iter(selected().cloned()))
        ),
        [] => format!(
            "{}; slipway disk wipe gives its data up",
            list_contents(&Vec::from_iter(selected().cloned()))
        ),
        _ => format!("several blank disks have the {selector}: select one by `serial`"),
    })
}

#[cfg(test)]
mod tests {
    use image_format::disk::Guids;
    use power_cuts::Recorder;

    use super::*;
    use crate::choice::tests::disk;
    use crate::content;
    use crate::partition::{self, Layout};

    const OWN: Content = Content::Volume("slipway-etcd", [1; 16]);

    fn serial(name: &str) -> DiskSelector {
        DiskSelector::Serial(format!("S-{name}"))
    }

    fn record(selector: DiskSelector) -> Record {
        Record { selector, guid: [1; 16], is_formatted: true, secret: None }
    }

    fn waits(choice: &Choice<'_>, reason: &str) {
        assert!(matches!(choice, Choice::Wait(text) if text.contains(reason)), "{choice:?}");
    }

    #[test]
    fn only_a_single_blank_disk_is_formatted() {
        let disks = [disk("a", OWN), disk("b", Content::Blank), disk("c", Content::Blank)];
        assert_eq!(choose(&disks, &serial("b"), None), Choice::Format(&disks[1], None));
        waits(&choose(&disks, &serial("a"), None), "holds the volume slipway-etcd and stays untouched");
        waits(&choose(&disks, &serial("x"), None), "no disk has the serial S-x");
        waits(&choose(&disks, &DiskSelector::Model("*".into()), None), "several blank");
    }

    #[test]
    fn an_edited_selector_replaces_only_a_missing_disk() {
        let (disks, any) = ([disk("a", OWN), disk("b", Content::Blank)], DiskSelector::Model("*".into()));
        let record = Some(&record(any.clone()));
        assert_eq!(choose(&disks, &serial("b"), record), Choice::Use(&disks[0]));
        waits(&choose(&disks[1..], &any, record), "is missing");
        assert_eq!(choose(&disks[1..], &serial("b"), record), Choice::Format(&disks[1], None));
    }

    #[test]
    fn neither_a_replaced_disk_nor_a_clone_wins() {
        let disks = [disk("a", Content::Volume("slipway-etcd", [2; 16])), disk("b", OWN), disk("c", OWN)];
        let record = Some(&record(serial("c")));
        waits(&choose(&disks[..1], &serial("a"), record), "stays untouched");
        waits(&choose(&disks, &DiskSelector::Path("/dev/b".into()), record), "detach the copies");
        assert_eq!(choose(&disks, &serial("c"), record), Choice::Use(&disks[2]));
    }

    #[test]
    fn formatting_starts_again_after_each_power_cut() {
        let blank = || tempfile::tempfile().inspect(|file| file.set_len(MIN_DISK_BYTES).unwrap()).unwrap();
        let (mut recorder, guids) =
            (Recorder::new(blank()), Guids { disk: [1; 16], partitions: [[2; 16]; 6] });
        partition::partition(&mut recorder, MIN_DISK_BYTES, 512, Layout::Volume("slipway-etcd"), &guids)
            .unwrap();
        // mke2fs begins.
        partition::write_at(&mut recorder, 2 << 20, &[7; 4096]).unwrap();
        let record = Record { is_formatted: false, ..record(serial("a")) };
        power_cuts::check("formatting a volume", &recorder.log(), &blank, &|file| match choose(
            &[disk("a", content::read(file, MIN_DISK_BYTES).unwrap())],
            &serial("a"),
            Some(&record),
        ) {
            Choice::Format(..) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}
