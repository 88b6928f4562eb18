//! Chooses the machine's disk. Pure.
//!
//! A machine that has booted from a disk uses this disk. Otherwise, a disk with STATE and DATA comes first, then a blank
//! one. With several candidates the machine waits for the operator.
//!
//! A disk with other data is cleared only if an operator has confirmed it, or if the config selects it by its serial number
//! and says `wipe = true`. A disk that may be the machine's own is never cleared by the config, damaged or not: so the
//! setting can stay there after the installation. Nor is a replacement, which has another serial number.

use std::fmt;
use std::path::{Path, PathBuf};

use image_format::disk::{DISK_BYTES, SHORT_IMAGE_BYTES};
use machine_config::machine::DiskSelector;
use node_common::disk_requests::Identity;
use trust::enrolment;

use super::content::Content;
use super::partition::MIN_DISK_BYTES;
use super::select::matches;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Disk {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
    pub(crate) serial: String,
    pub(crate) model: String,
    /// World Wide Name such as `naa.5000c500a1b2c3d4`, or the name that a SCSI disk has instead.
    pub(crate) wwid: String,
    pub(crate) content: Content,
    pub(crate) owner: Owner,
}

/// The machine that a disk with STATE and DATA belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Not examined, or no config is stored.
    #[default]
    Unknown,
    This,
    /// Another one, such as `w1 of cluster demo`.
    Other(String),
}

/// What the config and the operator say about the disk.
#[derive(Debug, Default)]
pub(crate) struct Wanted<'a> {
    pub(crate) selector: Option<&'a DiskSelector>,
    /// The selected disk may have data.
    pub(crate) wipe: bool,
    /// A disk that an operator has chosen while the machine was waiting, knowing its contents.
    pub(crate) confirmed: Option<&'a enrolment::Disk>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Choice<'a> {
    Use(&'a Disk),
    /// The system runs from this new disk image.
    FirstBoot(&'a Disk),
    /// The disk gets its partition table back.
    Restore(&'a Disk),
    /// An operator has reset the machine.
    Reset(&'a Disk),
    Partition(&'a Disk),
    /// The data of this disk is to be given up. It is blank afterwards.
    Clear(&'a Disk),
    Wait(NoDisk),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NoDisk {
    /// No disk is blank; the others are listed.
    NoneUsable(Vec<Disk>),
    /// The disks that match the selector are listed.
    NotSelected(DiskSelector, Vec<Disk>),
    /// No disk matches the selector; all are listed.
    NotFound(DiskSelector, Vec<Disk>),
    SeveralBlank(Vec<Disk>),
    SeveralInUse(Vec<Disk>),
    OtherMachines(Vec<Disk>),
    /// The system runs from a new disk image, and other disks have the same partitions.
    ImageBeside(Disk, Vec<Disk>),
    /// The disk that the system runs from has unexpected contents.
    Booted(Disk),
    TooSmall(Disk),
    /// The system runs from a disk without space behind the image.
    OnlyImage(Disk),
}

/// `booted` is the disk that the system runs from, if it does not run from a medium.
pub(crate) fn choose<'a>(disks: &'a [Disk], booted: Option<&Path>, wanted: &Wanted<'_>) -> Choice<'a> {
    let with = |content: &Content| disks.iter().filter(|disk| disk.content == *content).collect::<Vec<_>>();
    let in_use = with(&Content::Slipway);
    // The owner of a disk is unknown until its table is restored.
    if let [disk, ..] = with(&Content::Reflashed)[..] {
        return Choice::Restore(disk);
    }
    if let Some(disk) = disks.iter().find(|disk| Some(disk.path.as_path()) == booted) {
        return match disk.content {
            Content::Slipway => Choice::Use(disk),
            Content::Reset(_) => Choice::Reset(disk),
            Content::Image if (SHORT_IMAGE_BYTES..DISK_BYTES).contains(&disk.bytes) => {
                Choice::Wait(NoDisk::OnlyImage(disk.clone()))
            }
            Content::Image => {
                let others = [in_use, with(&Content::Image)].concat();
                let others: Vec<&Disk> = others.into_iter().filter(|other| *other != disk).collect();
                // One may be the machine's own disk, and this one only a stick with the same version.
                match others.is_empty() {
                    true => Choice::FirstBoot(disk),
                    false => Choice::Wait(NoDisk::ImageBeside(disk.clone(), cloned(&others))),
                }
            }
            _ => Choice::Wait(NoDisk::Booted(disk.clone())),
        };
    }
    if let Some(choice) = wanted.confirmed.and_then(|chosen| confirmed(chosen, disks)) {
        return choice;
    }
    let of = |owner: Owner| in_use.iter().copied().filter(|disk| disk.owner == owner).collect::<Vec<_>>();
    match (of(Owner::This).as_slice(), of(Owner::Unknown).as_slice()) {
        ([disk], _) | ([], [disk]) => return Choice::Use(disk),
        ([], []) if in_use.is_empty() || wanted.selector.is_some() => {}
        ([], []) => return Choice::Wait(NoDisk::OtherMachines(cloned(&in_use))),
        _ => return Choice::Wait(NoDisk::SeveralInUse(cloned(&in_use))),
    }
    let selected = |disk: &&Disk| wanted.selector.is_none_or(|selector| matches(selector, disk));
    let continued = disks.iter().filter(selected).find(|disk| disk.content.is_interrupted());
    // An interrupted partitioning continues on the same disk.
    if let Some(disk) = continued {
        return if disk.content == Content::Unfinished {
            Choice::Partition(disk)
        } else {
            Choice::Reset(disk)
        };
    }
    let blank: Vec<&Disk> = with(&Content::Blank).into_iter().filter(selected).collect();
    match (blank.as_slice(), wanted.selector) {
        ([disk], _) if disk.bytes < MIN_DISK_BYTES => Choice::Wait(NoDisk::TooSmall((*disk).clone())),
        ([disk], _) => Choice::Partition(disk),
        ([], Some(selector)) => {
            let matching: Vec<&Disk> = disks.iter().filter(selected).collect();
            match matching.as_slice() {
                [] => Choice::Wait(NoDisk::NotFound(selector.clone(), disks.to_vec())),
                [disk] if wanted.wipe && selector.is_unique() && disk.may_be_cleared() => {
                    if disk.bytes < MIN_DISK_BYTES {
                        return Choice::Wait(NoDisk::TooSmall((*disk).clone()));
                    }
                    Choice::Clear(disk)
                }
                matching => Choice::Wait(NoDisk::NotSelected(selector.clone(), cloned(matching))),
            }
        }
        ([], None) => {
            let has_data = |disk: &&Disk| disk.content.is_data();
            Choice::Wait(NoDisk::NoneUsable(disks.iter().filter(has_data).cloned().collect()))
        }
        (several, _) => Choice::Wait(NoDisk::SeveralBlank(cloned(several))),
    }
}

fn cloned(disks: &[&Disk]) -> Vec<Disk> {
    disks.iter().copied().cloned().collect()
}

/// `None` if the disk is gone, or does not hold any more what the operator has seen.
fn confirmed<'a>(chosen: &enrolment::Disk, disks: &'a [Disk]) -> Option<Choice<'a>> {
    let is_chosen = |disk: &&Disk| enrolment::Disk { holds: chosen.holds.clone(), ..disk.offer() } == *chosen;
    let disk = disks.iter().find(is_chosen)?;
    match disk.content {
        _ if disk.bytes < MIN_DISK_BYTES => Some(Choice::Wait(NoDisk::TooSmall(disk.clone()))),
        Content::Blank | Content::Unfinished => Some(Choice::Partition(disk)),
        _ => (disk.holds() == chosen.holds).then_some(Choice::Clear(disk)),
    }
}

impl Disk {
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            name: self.path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            bytes: self.bytes,
            serial: self.serial.clone(),
            model: self.model.clone(),
        }
    }

    /// Describes the disk to `slipway serve`.
    pub(crate) fn offer(&self) -> enrolment::Disk {
        let Identity { name, bytes, serial, model } = self.identity();
        enrolment::Disk { name, bytes, model, serial, holds: self.holds() }
    }

    /// Describes the contents to the operator.
    pub(crate) fn holds(&self) -> String {
        match &self.owner {
            Owner::Other(machine) => format!("{} of {machine}", self.content),
            _ => self.content.to_string(),
        }
    }

    /// Whether `wipe = true` in the config is enough. The disk may be this machine's own otherwise.
    fn may_be_cleared(&self) -> bool {
        match self.content {
            Content::Slipway => matches!(self.owner, Owner::Other(_)),
            Content::Damaged => false,
            _ => self.content.is_data(),
        }
    }
}

/// A size as vendors print it, with three digits.
pub(crate) fn size(bytes: u64) -> String {
    let units = [(1_000_000_000_000_u64, "TB"), (1_000_000_000, "GB")];
    let (unit, name) = units.into_iter().find(|(unit, _)| bytes >= *unit).unwrap_or((1_000_000, "MB"));
    let number = bytes as f64 / unit as f64;
    let decimals = if number < 10.0 { 2 } else { usize::from(number < 100.0) };
    let text = format!("{number:.decimals$}");
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text} {name}")
}

/// Lists disks with the properties that can select them.
pub(super) fn list(disks: &[Disk]) -> String {
    let name = |disk: &Disk| {
        let mut text = format!("{} of {}", disk.path.display(), size(disk.bytes));
        if !disk.model.is_empty() {
            text += &format!(", model {}", disk.model);
        }
        if !disk.serial.is_empty() {
            text += &format!(", serial {}", disk.serial);
        }
        text
    };
    disks.iter().map(name).collect::<Vec<_>>().join("; ")
}

/// Lists disks with their contents.
pub(super) fn list_contents(disks: &[Disk]) -> String {
    let describe = |disk: &Disk| {
        let holds = match &disk.owner {
            Owner::Other(machine) => format!("belongs to {machine}"),
            _ => format!("holds {}", disk.content),
        };
        format!("{} {holds} and stays untouched", list(std::slice::from_ref(disk)))
    };
    disks.iter().map(describe).collect::<Vec<_>>().join("; ")
}

const GIVE_UP: &str = "to give up a disk's data, set `disk = { serial = \"…\" }` and `wipe = true` in the machine's entry \
                       of the cluster description, or choose the disk in slipway serve";

impl fmt::Display for NoDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoneUsable(disks) if disks.is_empty() => {
                f.write_str("no disk for STATE and DATA: attach a blank disk")
            }
            Self::NoneUsable(disks) => {
                let contents = list_contents(disks);
                write!(f, "no disk for STATE and DATA: attach a blank disk; {contents}; {GIVE_UP}")
            }
            Self::NotFound(selector, disks) if disks.is_empty() => {
                write!(f, "the config selects the disk with {selector}, and the machine has no disk")
            }
            Self::NotFound(selector, disks) => {
                write!(f, "the config selects the disk with {selector}, and there is none: {}", list(disks))
            }
            Self::NotSelected(selector, disks) => {
                let contents = list_contents(disks);
                write!(
                    f,
                    "the config selects the disk with {selector}, which is not blank: {contents}; {GIVE_UP}"
                )
            }
            Self::SeveralBlank(disks) => write!(
                f,
                "several disks are blank ({}): select one by `disk` in the machine's entry of the cluster description",
                list(disks)
            ),
            Self::SeveralInUse(disks) => {
                let disks = list(disks);
                write!(f, "several disks hold STATE and DATA ({disks}): detach those of other machines")
            }
            Self::OtherMachines(disks) => write!(
                f,
                "no disk of this machine: {}; detach it, or select a blank disk by `disk` in the machine's entry of \
                 the cluster description; {GIVE_UP}",
                list_contents(disks)
            ),
            Self::ImageBeside(image, disks) => write!(
                f,
                "the system runs from {}, a disk image that was never booted, and other disks have the same partitions \
                 ({}): detach the image or the others",
                image.path.display(),
                list(disks)
            ),
            Self::Booted(disk) => write!(
                f,
                "the system runs from {}, which holds {} instead of the partitions of a disk image",
                disk.path.display(),
                disk.content
            ),
            Self::OnlyImage(disk) => write!(
                f,
                "{} has {} MiB, and no space for data: enlarge it to at least {} MiB",
                disk.path.display(),
                disk.bytes >> 20,
                DISK_BYTES >> 20
            ),
            Self::TooSmall(disk) => write!(
                f,
                "{} has {} MiB, and at least {} MiB are needed",
                disk.path.display(),
                disk.bytes >> 20,
                MIN_DISK_BYTES >> 20
            ),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::content::Reset;
    use super::*;

    pub(crate) fn disk(name: &str, content: Content) -> Disk {
        Disk {
            path: format!("/dev/{name}").into(),
            bytes: 1 << 30,
            serial: format!("S-{name}"),
            model: "disk".to_owned(),
            wwid: String::new(),
            content,
            owner: Owner::Unknown,
        }
    }

    fn photos(name: &str) -> Disk {
        disk(name, Content::Foreign("an ext4 file system labelled \"photos\"".to_owned()))
    }

    fn of_another_machine(name: &str) -> Disk {
        Disk { owner: Owner::Other("w9 of cluster old".to_owned()), ..disk(name, Content::Slipway) }
    }

    fn choose<'a>(disks: &'a [Disk], booted: Option<&Path>, selector: Option<&DiskSelector>) -> Choice<'a> {
        super::choose(disks, booted, &Wanted { selector, ..Wanted::default() })
    }

    fn select(name: &str) -> DiskSelector {
        DiskSelector::Serial(format!("S-{name}"))
    }

    fn wiping<'a>(disks: &'a [Disk], selector: &DiskSelector) -> Choice<'a> {
        super::choose(disks, None, &Wanted { selector: Some(selector), wipe: true, confirmed: None })
    }

    /// What the operator reads while the machine waits.
    fn problem(disks: &[Disk], booted: Option<&str>, selector: Option<&DiskSelector>) -> String {
        match choose(disks, booted.map(Path::new), selector) {
            Choice::Wait(problem) => problem.to_string(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_disk_in_use_is_preferred_to_a_blank_one() {
        let disks = [disk("a", Content::Blank), disk("b", Content::Slipway), photos("c")];
        assert_eq!(choose(&disks, None, None), Choice::Use(&disks[1]));
    }

    #[test]
    fn a_stick_with_partitions_of_another_machine_does_not_stop_the_boot() {
        let own = Disk { owner: Owner::This, ..disk("b", Content::Slipway) };
        let disks = [of_another_machine("a"), own];
        assert_eq!(choose(&disks, None, None), Choice::Use(&disks[1]));
        let disks = [disk("a", Content::Slipway), disk("b", Content::Slipway)];
        assert!(matches!(choose(&disks, None, None), Choice::Wait(NoDisk::SeveralInUse(_))));
    }

    #[test]
    fn a_disk_of_another_machine_is_neither_used_nor_replaced_unasked() {
        let disks = [of_another_machine("a"), disk("b", Content::Blank)];
        let text = problem(&disks, None, None);
        assert!(text.contains("serial S-a belongs to w9 of cluster old and stays untouched"), "{text}");
        assert_eq!(choose(&disks, None, Some(&select("b"))), Choice::Partition(&disks[1]));
        let text = problem(&disks, None, Some(&select("a")));
        assert!(text.contains("serial S-a, which is not blank: /dev/a of"), "{text}");
    }

    #[test]
    fn a_machine_uses_the_disk_that_it_has_booted_from() {
        let disks = [disk("a", Content::Blank), disk("b", Content::Image), photos("c")];
        assert_eq!(choose(&disks, Some(Path::new("/dev/b")), None), Choice::FirstBoot(&disks[1]));
        let disks = [disk("a", Content::Slipway), disk("b", Content::Slipway)];
        assert_eq!(choose(&disks, Some(Path::new("/dev/b")), None), Choice::Use(&disks[1]));
    }

    #[test]
    fn a_new_image_beside_a_disk_in_use_may_be_a_stick() {
        let disks = [disk("a", Content::Image), disk("b", Content::Slipway)];
        let text = problem(&disks, Some("/dev/a"), None);
        assert!(text.contains("runs from /dev/a") && text.contains("(/dev/b of 1.07 GB"), "{text}");
        // Without having booted from it, an image is a stick to be kept.
        let text = problem(&[disk("a", Content::Image)], None, None);
        assert!(text.contains("S-a holds a disk image that was never booted and stays untouched"), "{text}");
    }

    #[test]
    fn the_disk_of_the_running_system_is_never_partitioned() {
        for content in [Content::Unfinished, Content::Foreign("a partition table with x".to_owned())] {
            let disks = [disk("a", content), disk("b", Content::Blank)];
            assert!(problem(&disks, Some("/dev/a"), None).contains("runs from /dev/a, which holds"));
        }
    }

    #[test]
    fn the_config_selects_one_of_several_blank_disks() {
        let mut disks = [disk("a", Content::Blank), disk("b", Content::Blank)];
        disks[1].bytes = 480_103_981_056;
        let text = problem(&disks, None, None);
        assert!(
            text.contains(
                "/dev/a of 1.07 GB, model disk, serial S-a; /dev/b of 480 GB, model disk, serial S-b"
            ),
            "{text}"
        );
        for selector in [
            DiskSelector::Serial("S-b".to_owned()),
            DiskSelector::Path("/dev/b".into()),
            DiskSelector::Size("480 GB".to_owned().try_into().unwrap()),
        ] {
            assert_eq!(choose(&disks, None, Some(&selector)), Choice::Partition(&disks[1]));
        }
        let text = problem(&disks, None, Some(&DiskSelector::Serial("S-c".to_owned())));
        assert!(
            text.contains("serial S-c, and there is none: /dev/a of 1.07 GB, model disk, serial S-a; /dev/b"),
            "{text}"
        );
    }

    #[test]
    fn an_interrupted_partitioning_continues_on_the_same_disk() {
        let disks = [disk("a", Content::Blank), disk("b", Content::Unfinished)];
        assert_eq!(choose(&disks, None, None), Choice::Partition(&disks[1]));
    }

    #[test]
    fn a_foreign_disk_stays_untouched_even_if_it_is_selected() {
        let disks = [disk("a", Content::Slot), photos("b")];
        let text = problem(&disks, None, None);
        let untouched = "S-b holds an ext4 file system labelled \"photos\" and stays untouched";
        assert!(text.contains(untouched) && !text.contains("/dev/a"), "{text}");
        let text = problem(&disks, None, Some(&DiskSelector::Path("/dev/b".into())));
        assert!(text.contains(untouched), "{text}");
    }

    #[test]
    fn the_config_wipes_the_selected_disk_and_no_other_one() {
        let disks = [photos("a"), photos("b"), of_another_machine("c"), disk("d", Content::Clearing)];
        assert_eq!(wiping(&disks, &select("b")), Choice::Clear(&disks[1]));
        assert_eq!(wiping(&disks, &select("c")), Choice::Clear(&disks[2]));
        assert_eq!(wiping(&disks, &select("d")), Choice::Clear(&disks[3]), "a power cut has interrupted it");
        assert!(matches!(choose(&disks, None, Some(&select("b"))), Choice::Wait(_)), "without `wipe`");
        for other in
            [select("z"), DiskSelector::Path("/dev/b".into()), DiskSelector::Model("disk".to_owned())]
        {
            assert!(matches!(wiping(&disks, &other), Choice::Wait(_)), "{other}");
        }
    }

    #[test]
    fn the_config_never_wipes_a_disk_that_may_be_the_machine_s_own() {
        let own = Disk { owner: Owner::This, ..disk("a", Content::Slipway) };
        assert_eq!(wiping(std::slice::from_ref(&own), &select("a")), Choice::Use(&own));
        let unknown = disk("a", Content::Slipway);
        assert_eq!(wiping(std::slice::from_ref(&unknown), &select("a")), Choice::Use(&unknown));
        for content in [Content::Damaged, Content::Medium, Content::Config, Content::Slot] {
            let disks = [disk("a", content.clone())];
            assert!(matches!(wiping(&disks, &select("a")), Choice::Wait(_)), "{content}");
        }
        // The system runs from its disk.
        let disks = [disk("a", Content::Slipway), photos("b")];
        let wanted = Wanted { selector: Some(&select("b")), wipe: true, confirmed: None };
        assert_eq!(super::choose(&disks, Some(Path::new("/dev/a")), &wanted), Choice::Use(&disks[0]));
    }

    #[test]
    fn a_replaced_disk_with_data_is_not_wiped() {
        let replacement = photos("new");
        assert!(matches!(wiping(&[replacement], &select("old")), Choice::Wait(NoDisk::NotFound(..))));
    }

    #[test]
    fn a_disk_is_cleared_only_if_it_still_holds_what_the_operator_has_seen() {
        let mut disks = [photos("a"), disk("b", Content::Blank), disk("c", Content::Blank)];
        let choice = |disks: &[Disk], confirmed: &enrolment::Disk| {
            let wanted = Wanted { confirmed: Some(confirmed), ..Wanted::default() };
            format!("{:?}", super::choose(disks, None, &wanted)).split_once('(').unwrap().0.to_owned()
        };
        let (first, third) = (disks[0].offer(), disks[2].offer());
        assert_eq!(
            (choice(&disks, &first), choice(&disks, &third)),
            ("Clear".to_owned(), "Partition".to_owned())
        );
        disks[0].content = Content::Foreign("a LUKS volume".to_owned());
        assert_eq!(choice(&disks, &first), "Wait");
        // The agent starts again after the disk was partitioned.
        disks[0].content = Content::Slipway;
        assert_eq!(choice(&disks, &first), "Use");
        disks[0] = Disk { serial: "another".to_owned(), ..photos("a") };
        assert_eq!(choice(&disks, &first), "Wait");
    }

    #[test]
    fn a_reset_continues_on_the_same_disk() {
        let reset = Content::Reset(Reset { keep_data: false, power_off: false });
        let disks = [disk("a", Content::Blank), disk("b", reset)];
        assert_eq!(choose(&disks, None, None), Choice::Reset(&disks[1]));
        assert_eq!(choose(&disks, Some(Path::new("/dev/b")), None), Choice::Reset(&disks[1]));
        assert_eq!(choose(&disks, None, Some(&select("a"))), Choice::Partition(&disks[0]));
    }

    #[test]
    fn sizes_are_printed_as_on_labels() {
        let sizes = [480_103_981_056, 8 << 30, 1_920_383_410_176, 128 << 20, 1_000_204_886_016].map(size);
        assert_eq!(sizes, ["480 GB", "8.59 GB", "1.92 TB", "134 MB", "1 TB"]);
    }
}
