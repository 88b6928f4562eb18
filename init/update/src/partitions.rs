//! The partitions of the running system and of an update.

use std::path::{Path, PathBuf};

use disk::observe;
use image_format::disk::{ESP, SLOT_A, SLOT_B};
use image_format::medium;
use node_common::{disks, paths};

const IN_MEMORY: &str =
    "the system runs from memory: boot a newer ISO image, or a newer image over the network";
const NO_LOADER: &str = "the machine's disk has no boot loader: start the machine with a newer image";

#[derive(Debug, Clone)]
pub(super) struct Partitions {
    /// The slot of the running system.
    pub(super) running: PathBuf,
    pub(super) esp: PathBuf,
    /// In sysfs.
    disk: PathBuf,
    other: &'static str,
}

impl Partitions {
    /// The slot for an update. In the first boot of an image, it appears after this agent has started.
    pub(super) fn other(&self) -> Result<PathBuf, String> {
        partition(&self.disk, self.other)
    }
}

fn partition(disk: &Path, name: &str) -> Result<PathBuf, String> {
    match disks::partition(disk, name) {
        Ok(found) => found.as_deref().map(disks::node).ok_or_else(|| NO_LOADER.to_owned()),
        Err(error) => Err(format!("listing {}: {error}", disk.display())),
    }
}

/// Finds the partitions, or the reason why the machine cannot upgrade itself.
pub(super) fn find() -> Result<Partitions, String> {
    if Path::new(paths::MEDIUM).join(medium::SLOT).exists() {
        return Err(IN_MEMORY.to_owned());
    }
    let running = observe::booted_slot().map_err(|error| error.to_string())?;
    let running = running.ok_or(IN_MEMORY)?;
    let disk = disks::disk_of(&running).ok_or(NO_LOADER)?;
    let is_first = disks::partition_name(&running).as_deref() == Some(SLOT_A.name);
    let other = if is_first { SLOT_B } else { SLOT_A };
    Ok(Partitions {
        running: disks::node(&running),
        esp: partition(disk, ESP.name)?,
        disk: disk.to_owned(),
        other: other.name,
    })
}
