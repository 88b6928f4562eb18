//! The service `kexec`: loads the kernel that the boot loader would start, so that the next reboot skips the firmware.
//!
//! After any problem, the machine reboots by its firmware.

use std::error::Error;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;
use std::time::Duration;

use disk::encryption::tpm;
use image_format::boot_entries::Tries;
use image_format::kernel_name::{KernelName, KernelState};
use image_format::uki;
use machine_config::service::Group;
use node_common::files::FileError;
use node_common::notify::Notifier;
use node_common::socket;
use node_common::{memory, paths};

use super::{kernels, partitions, secure_boot};

/// GRUB names its partition. With UEFI, a variable does, which the next kernel can still read.
const LOADER: &str = "slipway.loader=";
/// As the boot loader would count it. The second try is by the firmware, in case only kexec has failed.
const COUNTED: KernelState = KernelState::Trial(Tries { left: 1, done: 1 });
/// For the services that still run while the kernel is loaded.
const RESERVE_BYTES: u64 = 16 << 20;

/// Runs until an error.
pub fn run() -> Result<(), FileError> {
    let listener = socket::listen(Path::new(paths::KEXEC_SOCKET), Group::Control)?;
    let mut notifier = Notifier::from_environment();
    notifier.ready();
    socket::serve(&listener, Duration::from_secs(5), &mut |client| {
        socket::receive::<()>(&mut BufReader::new(&client))?;
        let outcome = match load() {
            Ok(version) => format!("kexec starts version {version}"),
            Err(error) => {
                let _ = node_sys::kexec::unload();
                format!("rebooting by the firmware: {error}")
            }
        };
        // The status reaches only the console, and operators ask after the reboot.
        tracing::info!("{outcome}");
        notifier.status(&outcome);
        socket::send(&client, &Ok::<(), String>(()))
    })
}

/// Returns the version.
fn load() -> Result<String, Box<dyn Error>> {
    if tpm::is_in_use() {
        return Err("the TPM unlocks the disks only after the firmware".into());
    }
    let mut esp = File::options().read(true).write(true).open(partitions::find()?.esp)?;
    let all = kernels::list(&mut esp)?;
    let name =
        next(all.iter().map(|kernel| kernel.name)).ok_or("a version on trial needs the boot loader")?;
    let kernel = all.iter().find(|kernel| kernel.name == name).ok_or("the kernel is gone")?;
    check_room(kernel.bytes(), memory::available()?)?;
    let image = kernels::read(&mut esp, kernel)?;
    let section = |name: &str| {
        let place = uki::section(&image, name)?;
        image.get(usize::try_from(place.start).ok()?..usize::try_from(place.end).ok()?)
    };
    let needed = |name: &str| section(name).ok_or_else(|| format!("the kernel has no section {name}"));
    secure_boot::admit(&image, needed(".linux")?)?;
    let running = fs::read_to_string("/proc/cmdline")?;
    let own = str::from_utf8(needed(".cmdline")?)?.trim_end_matches('\0');
    let loader = running.split_ascii_whitespace().filter(|word| word.starts_with(LOADER));
    let command_line = [own].into_iter().chain(loader).collect::<Vec<_>>().join(" ");
    let linux = node_sys::kexec::in_memory(&[needed(".linux")?])?;
    let initramfs = node_sys::kexec::in_memory(&[section(".ucode").unwrap_or_default(), needed(".initrd")?])?;
    // Otherwise there would be a fourth copy.
    drop(image);
    node_sys::kexec::load(&linux, &initramfs, &command_line).map_err(|error| {
        format!("loading the kernel: {error}. The first reboot after `kexec = true` is always so")
    })?;
    if name.state == KernelState::FIRST_TRIAL {
        kernels::rename(&mut esp, |other| Some(if other == name { COUNTED } else { other.state }))?;
    }
    Ok(kernel.version.clone())
}

/// Linux reads our copy into one of its own, and keeps a third for the jump.
fn check_room(kernel: u64, free: u64) -> Result<(), String> {
    let needed = kernel.saturating_mul(3).saturating_add(RESERVE_BYTES);
    if needed > free {
        return Err(format!("kexec needs {} MiB of memory, and {} MiB are free", needed >> 20, free >> 20));
    }
    Ok(())
}

/// The boot loader's choice, unless that has been tried before.
fn next(names: impl Iterator<Item = KernelName>) -> Option<KernelName> {
    let has_tries = |name: &KernelName| match name.state {
        KernelState::New => false,
        KernelState::Trial(tries) => tries.left > 0,
        KernelState::Good => true,
    };
    let first = names.filter(has_tries).max_by_key(|name| name.generation)?;
    [KernelState::Good, KernelState::FIRST_TRIAL].contains(&first.state).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_without_room_for_three_copies_uses_its_firmware() {
        assert_eq!(check_room(39 << 20, 133 << 20), Ok(()));
        let refusal = check_room(39 << 20, 120 << 20).unwrap_err();
        assert_eq!(refusal, "kexec needs 133 MiB of memory, and 120 MiB are free");
    }

    #[test]
    fn only_a_good_version_or_the_first_try_of_a_new_one_is_started() {
        let first = KernelState::FIRST_TRIAL;
        for (newer, expected) in [
            (KernelState::New, Some(1)),
            (first, Some(2)),
            (COUNTED, None),
            (first.failed(), Some(1)),
            (KernelState::ROLLED_BACK, Some(1)),
            (KernelState::Good, Some(2)),
        ] {
            let names = [(1, KernelState::Good), (2, newer)]
                .map(|(generation, state)| KernelName { generation, state });
            assert_eq!(next(names.into_iter()).map(|name| name.generation), expected, "{newer:?}");
        }
    }
}
