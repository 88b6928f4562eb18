//! Finds the machine's disk, and prepares it: by partitioning, by the first boot of a disk image, or by a reset.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use image_format::disk::{DISK_BYTES, ESP};
use image_format::medium;
use machine_config::MachineConfig;
use machine_config::machine::DiskSelector;
use machine_config::volumes::VolumeName;
use node_common::notify::Notifier;
use node_common::{disks, files, paths};
use node_sys::block;
use trust::enrolment;

use super::choice::{Choice, Disk, Owner, Wanted, choose};
use super::content::{Content, Reset};
use super::early::Early;
use super::partition::{self, Layout};
use super::settling::Settling;
use super::{
    StorageError, boot_arguments, device, image, kernel_table, layers, mirror, observe, partitioning,
    random_guids, reflash, reset, select, volume, wipe,
};
use crate::Host;

/// Poll interval while there is no usable disk.
const POLL: Duration = Duration::from_secs(2);
const SETTLE_POLL: Duration = Duration::from_millis(200);
const CONFIRMED_MAX: u64 = 4096;

/// The machine's disk, with STATE and DATA.
pub(super) struct Prepared {
    pub(super) disk: PathBuf,
    /// To be finished when both are mounted.
    pub(super) reset: Option<Reset>,
}

/// Finds disks until one can be chosen.
#[derive(Debug)]
pub struct Disks {
    host: &'static Host,
    /// The disk that the system runs from.
    booted: Option<PathBuf>,
    runs_from_medium: bool,
    settling: Settling,
}

/// What the machine has found.
struct Found {
    disks: Vec<Disk>,
    selector: Option<DiskSelector>,
    wipe: bool,
    install: bool,
    has_mirror: bool,
    confirmed: Option<enrolment::Disk>,
    /// Further disks are unlikely.
    is_complete: bool,
}

impl Disks {
    pub fn new(host: &'static Host) -> Result<Self, StorageError> {
        Ok(Self {
            host,
            booted: observe::booted_disk()?,
            runs_from_medium: Path::new(paths::MEDIUM).join(medium::SLOT).exists(),
            settling: Settling::default(),
        })
    }

    /// Notices devices that appear, for a later [`Self::look`]. Returns true when further ones are unlikely.
    pub fn settle(&mut self) -> bool {
        self.settling.is_over()
    }

    pub fn list() -> Vec<enrolment::Disk> {
        observe::list_disks().iter().map(Disk::offer).collect()
    }

    /// Whether a disk has STATE in any condition. Only the storage agent can tell whether that holds a config.
    pub fn have_state() -> bool {
        use Content::{Damaged, Reflashed, Slipway};
        observe::list_disks()
            .iter()
            .any(|disk| matches!(disk.content, Slipway | Damaged | Reflashed | Content::Reset(_)))
    }

    fn find(&mut self, offered: Option<MachineConfig>) -> Found {
        let is_complete = !self.runs_from_medium || self.settling.is_over();
        let mut disks = one_of_each_mirror(observe::list_disks(), self.booted.as_deref());
        let in_use = disks.iter().filter(|disk| disk.content == Content::Slipway).count();
        // The config selects a disk. With a medium it also says which machine this is.
        let is_needed = self.booted.is_none() && (in_use == 0 || self.runs_from_medium);
        let config = if is_needed { offered.or_else(self.host.new_config) } else { None };
        if self.booted.is_none() && (in_use > 1 || config.is_some()) {
            observe::find_owners(self.host, &mut disks, config.as_ref());
        }
        if let Some(config) = config.as_ref().filter(|config| config.disk.is_none()) {
            let of_volumes = || VolumeName::ALL.into_iter().filter_map(|name| config.volumes.get(name));
            disks.retain(|disk| {
                disk.content != Content::Blank || !of_volumes().any(|it| select::matches(it, disk))
            });
        }
        let has_mirror = config.as_ref().is_some_and(|config| config.mirror.is_some());
        let (selector, wipe, install) =
            config.map_or((None, false, false), |config| (config.disk, config.wipe, config.install));
        Found { disks, selector, wipe, install, has_mirror, confirmed: confirmed(), is_complete }
    }

    /// Looks for the disk, as the storage agent will do. `offered` is a config that the machine has not accepted yet.
    pub fn look(&mut self, offered: Option<MachineConfig>) -> Progress {
        let found = self.find(offered);
        match found.choose(self.booted.as_deref()) {
            _ if !found.is_complete => Progress::Searching,
            Choice::Wait(problem) => Progress::Waiting {
                problem: problem.to_string(),
                disks: found.disks.iter().map(Disk::offer).collect(),
            },
            _ => Progress::Found,
        }
    }
}

#[derive(Debug)]
pub enum Progress {
    /// Further disks may appear.
    Searching,
    /// An operator has to choose one of these disks.
    Waiting { problem: String, disks: Vec<enrolment::Disk> },
    /// The storage agent can go on.
    Found,
}

impl Found {
    fn choose(&self, booted: Option<&Path>) -> Choice<'_> {
        let Self { selector, wipe, confirmed, .. } = self;
        let wanted = Wanted { selector: selector.as_ref(), wipe: *wipe, confirmed: confirmed.as_ref() };
        choose(&self.disks, booted, &wanted)
    }
}

/// Keeps one disk of each mirror, with the content of the whole.
fn one_of_each_mirror(mut disks: Vec<Disk>, booted: Option<&Path>) -> Vec<Disk> {
    disks.sort_by_key(|disk| Some(disk.path.as_path()) != booted);
    let (mut kept, mut others) = (Vec::new(), Vec::new());
    for disk in &disks {
        if !matches!(disk.content, Content::Slipway | Content::Reset(_)) {
            kept.push(disk.clone());
        } else if !others.contains(disk) {
            others.extend(mirror::relatives(&disks, &disk.path));
            kept.push(Disk { content: mirror::content(&disks, disk), ..disk.clone() });
        }
    }
    kept
}

/// The operator's choice in `slipway serve`.
fn confirmed() -> Option<enrolment::Disk> {
    serde_json::from_slice(&files::read(Path::new(paths::ENROLLED_DISK), CONFIRMED_MAX).ok()?).ok()
}

/// Waits for the machine's disk, and prepares it.
pub(super) fn prepare(early: &mut Early) -> Result<Prepared, StorageError> {
    let mut finder = Disks::new(early.host)?;
    loop {
        let found = finder.find(None);
        let choice = found.choose(finder.booted.as_deref());
        let is_certain = matches!(choice, Choice::Use(Disk { owner: Owner::This, .. }));
        if !found.is_complete && !is_certain {
            thread::sleep(SETTLE_POLL);
            continue;
        }
        let prepared = |disk: &Disk| Ok(Prepared { disk: disk.path.clone(), reset: None });
        match choice {
            Choice::Use(disk) => {
                if let Err(error) = grow(&disk.path, &volume::DATA, &mut early.notifier) {
                    tracing::warn!(%error, "DATA keeps its size");
                }
                return prepared(disk);
            }
            Choice::FirstBoot(disk) => {
                early.notifier.status(&format!("preparing {} for its first boot", disk.path.display()));
                first_boot(&disk.path, early)?;
                return prepared(disk);
            }
            Choice::Restore(disk) => {
                early
                    .notifier
                    .status(&format!("{} has a new image, and keeps its data", disk.path.display()));
                reflash::restore(&disk.path)?;
            }
            Choice::Reset(disk) => {
                early.notifier.status(&format!(
                    "resetting the machine: its data on {} is removed",
                    disk.path.display()
                ));
                let Content::Reset(options) = disk.content else { return prepared(disk) };
                if !reset::begin(&disk.path, options, early)? {
                    continue;
                }
                let esp = disks::partition(&observe::sysfs(&disk.path), ESP.name);
                if (finder.runs_from_medium || found.has_mirror)
                    && !options.keep_data
                    && esp.is_ok_and(|esp| esp.is_none())
                {
                    // The next config may ask for an installation.
                    create(&disk.path, layout(disk.bytes, found.install || found.has_mirror), early)?;
                }
                return Ok(Prepared { disk: disk.path.clone(), reset: Some(options) });
            }
            Choice::Partition(disk) => {
                early.notifier.status(&format!("partitioning {}", disk.path.display()));
                let layout = if finder.runs_from_medium || found.has_mirror {
                    layout(disk.bytes, found.install || found.has_mirror)
                } else {
                    Layout::Data
                };
                create(&disk.path, layout, early)?;
                return prepared(disk);
            }
            Choice::Clear(disk) => {
                early.notifier.status(&format!(
                    "clearing {}, which holds {}",
                    disk.path.display(),
                    disk.holds()
                ));
                if let Err(error) = wipe::wipe(disk) {
                    early.notifier.problem(&error.to_string());
                    thread::sleep(POLL);
                }
            }
            Choice::Wait(problem) => {
                early.notifier.problem(&problem.to_string());
                thread::sleep(POLL);
            }
        }
    }
}

/// The layout for a machine that runs from a medium. It may install the system later, unless that would leave less than
/// half of the disk for DATA.
fn layout(bytes: u64, install: bool) -> Layout {
    let minimum = if install { DISK_BYTES } else { DISK_BYTES.saturating_mul(2) };
    if bytes >= minimum { Layout::Bootable } else { Layout::Data }
}

/// Partitions a blank disk and creates both file systems.
fn create(path: &Path, layout: Layout, early: &mut Early) -> Result<(), StorageError> {
    let (mut disk, size, sector_size) = open(path)?;
    partition::partition(&mut disk, size, sector_size, layout, &random_guids()?)
        .map_err(partitioning(path))?;
    block::reread_partitions(&disk).map_err(device("re-reading the partitions of", path))?;
    boot_arguments::store(&mut disk).map_err(device("writing to", path))?;
    format_partitions(path, &mut disk, early)
}

/// Completes a disk image that the system runs from.
fn first_boot(path: &Path, early: &mut Early) -> Result<(), StorageError> {
    let (mut disk, size, sector_size) = open(path)?;
    let table = image::adopt(&mut disk, size, sector_size, &random_guids()?).map_err(partitioning(path))?;
    kernel_table::update(path, &disk, &table)?;
    format_partitions(path, &mut disk, early)
}

/// Opens a disk, and reads its size and that of its sectors.
pub(super) fn open(path: &Path) -> Result<(File, u64, u64), StorageError> {
    let disk = File::options().read(true).write(true).open(path).map_err(device("opening", path))?;
    let size = block::size(&disk).map_err(device("reading the size of", path))?;
    let sector_size = block::sector_size(&disk).map_err(device("reading the sector size of", path))?;
    Ok((disk, size, sector_size.into()))
}

fn format_partitions(path: &Path, disk: &mut File, early: &mut Early) -> Result<(), StorageError> {
    layers::format(path, Vec::new(), early)?;
    partition::finish(disk).map_err(device("removing the marker on", path))
}

/// Gives the last partition the rest of a disk that has grown.
pub(super) fn grow(
    path: &Path,
    volume: &volume::Volume,
    notifier: &mut Notifier,
) -> Result<(), StorageError> {
    let (mut disk, size, sector_size) = open(path)?;
    let grown = image::grow(&mut disk, size, sector_size, volume.label).map_err(partitioning(path))?;
    let Some(grown) = grown else { return Ok(()) };
    notifier.status(&format!("{} has grown: {} gets the new space", path.display(), volume.target));
    let number = i32::try_from(grown.number).unwrap_or(0);
    // The kernel cannot read the table again while the system runs from a partition.
    block::resize_partition(&disk, number, grown.start, grown.length)
        .map_err(device("enlarging the last partition of", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_has_room_for_the_system_if_data_keeps_half_or_the_config_installs() {
        assert_eq!(layout(DISK_BYTES, true), Layout::Bootable);
        assert_eq!(layout(DISK_BYTES, false), Layout::Data);
        assert_eq!(layout(2 * DISK_BYTES, false), Layout::Bootable);
        assert_eq!(layout(DISK_BYTES - 1, true), Layout::Data);
    }
}
