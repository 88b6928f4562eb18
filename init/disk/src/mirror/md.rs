//! The arrays of STATE and DATA. mdadm makes and starts them, and sysfs has their state.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use modules::Modules;
use node_common::text::hex;
use node_common::{disks, process};
use serde::{Deserialize, Serialize};

use super::superblock::{self, Superblock};
use crate::layout::{HEADROOM, LUKS_HEADER, SMALL_STATE};
use crate::volume::{DATA, STATE};
use crate::{Guid, StorageError, device, find_partition, format, observe, random_uuid};

const PROGRAM: &str = "/usr/sbin/mdadm";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Less space is not worth a resync.
const WORTHWHILE: u64 = 64 << 20;

#[derive(Debug, Clone, Copy)]
pub(super) struct Array {
    number: u8,
    label: &'static str,
}

pub(super) const ARRAYS: [Array; 2] =
    [Array { number: 0, label: STATE.label }, Array { number: 1, label: DATA.label }];

/// A mirror in the record of its disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Raid {
    /// Stays until a reset.
    pub(crate) id: Guid,
    /// Changes whenever the arrays are created.
    pub(crate) uuid: Guid,
    /// The size of DATA's file system when the arrays were created.
    pub(crate) data_bytes: u64,
    pub(crate) has_luks_header: bool,
    /// Only these disks are rebuilt without a wipe.
    pub(crate) members: Vec<Guid>,
    /// The member that still lacks data or the system.
    pub(crate) joining: Option<Guid>,
}

impl Raid {
    pub(crate) fn new(data_bytes: u64, has_luks_header: bool) -> Result<Self, StorageError> {
        Ok(Self { id: random_uuid()?, data_bytes, has_luks_header, ..Self::default() })
    }

    fn uuid_of(&self, array: Array) -> Guid {
        let mut uuid = self.uuid;
        uuid[15] ^= array.number;
        uuid
    }

    /// The superblocks of this mirror's arrays on a disk.
    pub(super) fn superblocks(&self, disk: &Path) -> [Option<Superblock>; 2] {
        ARRAYS.map(|array| array.superblock(disk).filter(|found| found.uuid == self.uuid_of(array)))
    }
}

/// A partition in a running array.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub is_in_sync: bool,
    pub is_faulty: bool,
    /// Sectors that the kernel could not read, and has written again.
    pub repaired: u64,
}

impl Array {
    fn device(self) -> PathBuf {
        format!("/dev/md{}", self.number).into()
    }

    fn sysfs(self) -> PathBuf {
        format!("/sys/block/md{}/md", self.number).into()
    }

    /// Empty if the array does not run.
    pub(super) fn attribute(self, name: &str) -> String {
        fs::read_to_string(self.sysfs().join(name)).unwrap_or_default().trim().to_owned()
    }

    pub(super) fn set(self, name: &str, value: &str) -> Result<(), StorageError> {
        let path = self.sysfs().join(name);
        fs::write(&path, value).map_err(device("writing", &path))
    }

    fn superblock(self, disk: &Path) -> Option<Superblock> {
        let partition = disks::partition(&observe::sysfs(disk), self.label).ok()??;
        let mut bytes = [0; superblock::BYTES];
        File::open(disks::node(&partition)).ok()?.read_exact_at(&mut bytes, superblock::AT).ok()?;
        Superblock::parse(&bytes)
    }

    /// The directories of its members, such as `dev-sda5`.
    fn members(self) -> impl Iterator<Item = String> {
        let entries = fs::read_dir(self.sysfs()).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name.starts_with("dev-"))
    }

    /// By its name, because a disk that was unplugged has no partitions.
    fn member_on(self, disk: &Path) -> Option<String> {
        let prefix = format!("dev-{}", disk.file_name()?.to_str()?);
        self.members().find(|name| is_partition(name, &prefix))
    }

    pub(super) fn member(self, disk: &Path) -> Member {
        let Some(name) = self.member_on(disk) else { return Member { is_faulty: true, ..Member::default() } };
        let state = self.attribute(&format!("{name}/state"));
        let has = |word| state.split(',').any(|found| found == word);
        Member {
            is_in_sync: has("in_sync"),
            is_faulty: has("faulty"),
            repaired: self.attribute(&format!("{name}/errors")).parse().unwrap_or_default(),
        }
    }

    /// Raises the event counter by two: md accepts a difference of one between members.
    ///
    /// Writes do not raise it, so an older copy of a disk would count as current. Each change of a flag does, even if the
    /// flag has that value already.
    pub(super) fn count_events(self) -> Result<(), StorageError> {
        let is_working = |name: &String| self.attribute(&format!("{name}/state")).contains("in_sync");
        let member = self.members().find(is_working);
        let member =
            member.ok_or_else(|| StorageError::Mirror(format!("{} has no working disk", self.label)))?;
        (0..2).try_for_each(|_| self.set(&format!("{member}/state"), "-failfast"))
    }

    fn run(self, mode: &str, options: &str, disks: &[Option<&Path>]) -> Result<(), StorageError> {
        let (mut command, path) = (Command::new(PROGRAM), self.device());
        command.arg(mode).arg(&path).args(options.split_whitespace()).env("MDADM_NO_UDEV", "1");
        for disk in disks {
            command.arg(disk.map_or(Ok("missing".into()), |disk| find_partition(disk, self.label))?);
        }
        let output = process::output(&mut command, TIMEOUT).map_err(device(PROGRAM, &path))?;
        let text = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
        let error = StorageError::Tool { program: PROGRAM, path, status: output.status, text };
        output.status.success().then_some(()).ok_or(error)
    }
}

fn is_partition(name: &str, disk: &str) -> bool {
    let separator = if disk.ends_with(|last: char| last.is_ascii_digit()) { "p" } else { "" };
    let number = name.strip_prefix(disk).and_then(|rest| rest.strip_prefix(separator));
    number.is_some_and(|number| number.parse::<u8>().is_ok())
}

/// mdadm would need a shell to load it.
pub(crate) fn load_driver() -> Result<(), StorageError> {
    let load = || Modules::open()?.map_or(Ok(()), |modules| modules.load("raid1").map_err(io::Error::other));
    load().map_err(device("loading the driver", "raid1".as_ref()))
}

/// Writes only the headroom. With two disks, the first start copies the first one to the second.
pub(crate) fn create(raid: &Raid, disks: [Option<&Path>; 2]) -> Result<(), StorageError> {
    load_driver()?;
    let header = if raid.has_luks_header { LUKS_HEADER } else { 0 };
    for (array, bytes) in ARRAYS.into_iter().zip([SMALL_STATE, raid.data_bytes]) {
        let (start, length) = (HEADROOM - header, bytes.saturating_add(header));
        let options = format!(
            "--run --level=1 --raid-devices=2 --metadata=1.2 --bitmap=internal --homehost=slipway --name={} --uuid={} \
             --data-offset={}K --size={}K",
            array.label,
            hex(&raid.uuid_of(array)),
            start >> 10,
            length >> 10
        );
        array.run("--create", &options, &disks).and_then(|()| array.run("--stop", "", &[]))?;
        for disk in disks.into_iter().flatten() {
            let found = array.superblock(disk).map(|it| (it.uuid, it.start, it.length));
            if found != Some((raid.uuid_of(array), start, length)) {
                let (label, disk) = (array.label, disk.display());
                return Err(StorageError::Mirror(format!(
                    "mdadm has misplaced {label} on {disk}: {found:?}"
                )));
            }
        }
    }
    Ok(())
}

/// Returns the devices of STATE and DATA. All `disks` must be current. DATA must not outgrow a disk that is away.
pub(super) fn start(disks: &[&Path], may_grow: bool) -> Result<[PathBuf; 2], StorageError> {
    load_driver()?;
    let [state, data] = ARRAYS;
    let has_room = |disk: &&Path| {
        let size = find_partition(disk, data.label).and_then(|partition| format::size(&partition)).ok();
        let used = data.superblock(disk).map(|it| it.start.saturating_add(it.length));
        size.zip(used).is_some_and(|(size, used)| size.saturating_sub(used) >= WORTHWHILE)
    };
    let (grows, members) =
        (may_grow && disks.iter().all(has_room), Vec::from_iter(disks.iter().copied().map(Some)));
    state.run("--assemble", "--run", &members)?;
    data.run("--assemble", if grows { "--run --update=devicesize" } else { "--run" }, &members)?;
    ARRAYS.into_iter().try_for_each(Array::count_events)?;
    if grows && let Err(error) = data.run("--grow", "--size=max", &[]) {
        tracing::warn!(%error, "DATA keeps its size");
    }
    Ok(ARRAYS.map(Array::device))
}

/// The kernel copies all data to a disk without superblocks.
pub(super) fn add(disk: &Path) -> Result<(), StorageError> {
    let added = ARRAYS.into_iter().try_for_each(|array| array.run("--manage", "--add", &[Some(disk)]));
    added.inspect_err(|_| drop(fail(disk)))
}

/// Takes a disk out of both arrays.
pub(super) fn fail(disk: &Path) -> Result<(), StorageError> {
    let fail = |array: Array| match array.member_on(disk).filter(|_| !array.member(disk).is_faulty) {
        Some(name) => array.set(&format!("{name}/state"), "faulty"),
        None => Ok(()),
    };
    ARRAYS.into_iter().try_for_each(fail)
}

/// Whether the kernel neither rebuilds nor scrubs.
pub(super) fn is_idle() -> bool {
    ARRAYS.iter().all(|array| array.attribute("sync_action") == "idle")
}

pub(super) fn stop() -> Result<(), StorageError> {
    let mut running = ARRAYS.into_iter().filter(|it| !matches!(&*it.attribute("array_state"), "" | "clear"));
    running.try_for_each(|array| array.run("--stop", "", &[]))
}

/// Whether both arrays have two members with data.
pub(crate) fn is_whole() -> bool {
    ARRAYS.iter().all(|array| array.attribute("degraded") == "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_belongs_only_to_its_own_disk() {
        assert!(is_partition("dev-sda5", "dev-sda") && is_partition("dev-nvme0n1p5", "dev-nvme0n1"));
        assert!(!is_partition("dev-sdaa5", "dev-sda") && !is_partition("dev-nvme0n11p5", "dev-nvme0n1"));
    }
}
