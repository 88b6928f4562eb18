//! The install agent: copies the system from the medium to the machine's disk. The machine keeps running from memory.
//!
//! The first sector of the ESP is written last. Without it firmware ignores the disk, so after a power cut the medium boots
//! again, and the agent starts over.

mod boot_entry;
mod mbr;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use disk::encryption::tpm;
use disk::system_disks::SystemDisks;
use disk::{content, observe};
use image_format::cmdline::{self};
use image_format::disk::{ESP, SLOT_A};
use image_format::{bios, medium};
use machine_config::PlainConfig;
use node_common::image::Image;
use node_common::notify::Notifier;
use node_common::{disks, paths};
use node_sys::uncached::Uncached;
use node_sys::{block, host};
use runtime::machine::{self};

use crate::error::{InstallError, step};
use crate::replica;
use crate::system::{BootFiles, check_slot, write_boot_files, write_slot};

/// What there is to do on a machine, as far as its disk decides it.
#[derive(Debug, PartialEq, Eq)]
enum Task {
    Nothing,
    Install,
    /// The system is installed, and the medium is still there.
    SuggestRemoval,
}

/// `bootable` is `None` for a disk without an ESP.
fn task(bootable: Option<bool>, has_medium: bool, install: bool) -> Task {
    match bootable {
        _ if !has_medium => Task::Nothing,
        Some(true) => Task::SuggestRemoval,
        Some(false) if install => Task::Install,
        // The disks agent reports a disk without space for the system, for as long as it is there.
        _ => Task::Nothing,
    }
}

/// Installs the system if the config asks for it. Returns when it is installed.
pub fn run() -> Result<(), InstallError> {
    let first = observe::booted_disk()?.or(SystemDisks::load()?.paths().next().map(Path::to_owned));
    first.map_or(Ok(()), |disk| on_disk(&observe::sysfs(&disk)))?;
    replica::complete(|disk, member| {
        Notifier::from_environment().status(&format!("copying the system to {}", disk.display()));
        let title = format!("{} mirror {member}", boot_entry::TITLE);
        if let Err(error) = File::open(disk).and_then(|mut disk| boot_entry::add(&mut disk, &title)) {
            tracing::warn!(%error, ?disk, "adding a boot entry");
        }
    });
    Ok(())
}

fn on_disk(disk: &Path) -> Result<(), InstallError> {
    let find = |name: &'static str| {
        disks::partition(disk, name).map_err(step(format!("listing {}", disk.display())))
    };
    let mut bootable = match find(ESP.name)? {
        Some(esp) => Some(is_bootable(disk, &esp).map_err(step(format!("reading {}", disk.display())))?),
        None => None,
    };
    let source = Path::new(paths::MEDIUM);
    let has_medium = source.join(medium::SLOT).exists() || (bootable == Some(true) && is_medium_attached());
    let PlainConfig { install, .. } = machine::load_plain()?;
    let mut notifier = Notifier::from_environment();
    let node = disks::node(disk);
    let built = Image::load(Path::new(paths::IMAGE))?.generation();
    let replaces = install
        && source.join(medium::SLOT).exists()
        && bootable == Some(true)
        && replica::is_older(&node, built);
    if replaces {
        notifier.status(&format!("replacing the older system on {}", node.display()));
        make_unbootable(&node)?;
        bootable = Some(false);
    }
    if bootable == Some(true) {
        match File::options().read(true).write(true).open(&node).and_then(|mut disk| mbr::repair(&mut disk)) {
            Ok(true) => {
                notifier.status(&format!("repaired the MBR of {} for older UEFI firmware", node.display()))
            }
            Ok(false) => {}
            // The disk boots as before, and the next boot tries again.
            Err(error) => tracing::warn!(disk = %node.display(), %error, "repairing the MBR"),
        }
    }
    match task(bootable, has_medium, install) {
        Task::Nothing => {}
        Task::SuggestRemoval => notifier.status(&format!(
            "the system is installed on {}, but the machine did not start from there: remove the medium, or put this disk \
             first in the firmware's boot order",
            node.display()
        )),
        Task::Install => {
            let partition = |name| find(name)?.ok_or(InstallError::NoPartition { disk: node.clone(), name });
            // First: a power cut must not leave an installation that the firmware does not start.
            let added = File::open(&node).and_then(|mut disk| boot_entry::add(&mut disk, boot_entry::TITLE));
            if tpm::is_in_use() {
                let image = fs::read(source.join(medium::KERNEL)).map_err(step("reading the kernel"))?;
                tpm::admit(&image)
                    .unwrap_or_else(|error| tracing::warn!(error, "the next boot may be locked"));
            }
            install_to(&node, &partition(SLOT_A.name)?, &partition(ESP.name)?, source, &mut notifier)?;
            if replaces {
                // The other disk of a mirror could boot until now. This makes it get the new boot loader, too.
                SystemDisks::load()?.paths().filter(|disk| *disk != node).try_for_each(make_unbootable)?;
            }
            match added {
                Ok(()) => notifier.status(&format!(
                    "installed on {}: the medium can be removed, the next boot is from the disk",
                    node.display()
                )),
                Err(error) => notifier.problem(&format!(
                    "installed on {}, but the firmware took no boot entry for it: {error}; in the firmware's setup, put \
                     this disk first in the boot order",
                    node.display()
                )),
            }
        }
    }
    Ok(())
}

fn make_unbootable(disk: &Path) -> Result<(), InstallError> {
    let failed = step(format!("writing to {}", disk.display()));
    replica::make_unbootable(disk).map_err(|error| failed(io::Error::other(error.to_string())))
}

/// Whether the machine's firmware can start the disk. Earlier versions installed no boot loader for BIOS.
fn is_bootable(disk: &Path, esp: &Path) -> io::Result<bool> {
    let is_complete = disks::has_boot_sector(esp)?;
    if !is_complete || Path::new("/sys/firmware/efi").exists() {
        return Ok(is_complete);
    }
    let mut device = File::open(disks::node(disk))?;
    let mut sector = [0; 512];
    device.read_exact(&mut sector)?;
    Ok(bios::has_boot_code(&sector) || block::sector_size(&device)? != 512)
}

/// Looks for a CD or USB stick.
fn is_medium_attached() -> bool {
    let is_medium = |name: &Path| {
        let mut head = Vec::new();
        let file = File::open(Path::new("/dev").join(name));
        file.and_then(|file| file.take(content::MEDIUM_HEAD).read_to_end(&mut head)).is_ok()
            && content::is_medium(&head)
    };
    fs::read_dir("/sys/block")
        .into_iter()
        .flatten()
        .flatten()
        .any(|entry| is_medium(Path::new(&entry.file_name())))
}

fn install_to(
    disk: &Path,
    slot: &Path,
    esp: &Path,
    source: &Path,
    notifier: &mut Notifier,
) -> Result<(), InstallError> {
    let open = |name: &str| {
        let path = source.join(name);
        File::open(&path).map_err(step(format!("opening {}", path.display())))
    };
    let (slot, esp) = (disks::node(slot), disks::node(esp));
    let write = |path: &Path| {
        let file = File::options().read(true).write(true).open(path);
        file.map_err(step(format!("opening {}", path.display())))
    };
    let command_line = fs::read_to_string("/proc/cmdline").map_err(step("reading /proc/cmdline"))?;
    let mut image = open(medium::SLOT)?;
    let length = image.metadata().map_err(step("reading the size of the system"))?.len();
    // The system is written, and then read again.
    let total = length.saturating_mul(2).max(1);
    let (mut done, mut shown) = (0_u64, None);
    let mut progress = |bytes: u64| {
        done = done.saturating_add(bytes);
        let tenth = done.saturating_mul(10).checked_div(total).unwrap_or(0);
        if shown != Some(tenth) {
            notifier.status(&format!("installing on {}: {} %", disk.display(), tenth.saturating_mul(10)));
            shown = Some(tenth);
        }
    };
    progress(0);
    let mut slot_device = write(&slot)?;
    write_slot(&mut slot_device, &mut image, &mut progress)?;
    let stored = || Uncached::open(&slot).map_err(step(format!("opening {}", slot.display())));
    check_slot(stored, &cmdline::root(&command_line)?, &mut progress)?;

    let mut esp_device = write(&esp)?;
    let sector_size = block::sector_size(&esp_device).map_err(step("reading the sector size"))?;
    let [a, b, c, d, ..] = host::random().map_err(step("reading random bytes"))?;
    let mut bios_loader = Vec::new();
    open(medium::BIOS_LOADER)?.read_to_end(&mut bios_loader).map_err(step("reading the boot loader"))?;
    let mut system = BootFiles {
        loader: &mut open(medium::LOADER)?,
        bios_loader: &bios_loader,
        kernel: &mut open(medium::KERNEL)?,
        generation: Image::load(Path::new(paths::IMAGE))?.generation(),
    };
    let sector_size = u16::try_from(sector_size).unwrap_or(u16::MAX);
    let volume_id = u32::from_ne_bytes([a, b, c, d]);
    write_boot_files(&mut write(disk)?, &mut esp_device, &mut system, sector_size, volume_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_installs_only_from_a_medium_and_if_its_config_says_so() {
        assert_eq!(task(Some(false), true, true), Task::Install);
        assert_eq!(task(Some(false), true, false), Task::Nothing);
        assert_eq!(task(Some(false), false, true), Task::Nothing);
        assert_eq!(task(None, true, true), Task::Nothing);
    }

    #[test]
    fn an_installed_machine_says_that_the_medium_can_be_removed() {
        for install in [true, false] {
            assert_eq!(task(Some(true), true, install), Task::SuggestRemoval);
            assert_eq!(task(Some(true), false, install), Task::Nothing);
        }
    }
}
