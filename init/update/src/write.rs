//! Writes an update to the slot that is not in use and to the boot partition, and reads it back.

use std::io::{self, Read, Seek};

use image_format::kernel_name::KernelName;
use image_format::update::Header;
use node_common::disks::Disk;

use super::error::step;
use super::kernels;
use super::system::{check_slot, write_slot};

/// A partition, and a way to read it without the page cache.
pub(super) struct Target<'a, D, R> {
    pub(super) device: &'a mut D,
    pub(super) stored: &'a dyn Fn() -> io::Result<R>,
}

/// The written kernel gets a name that the boot loader ignores. Errors are texts for the operator.
pub(super) fn write<D: Disk, R: Read + Seek>(
    slot: &mut Target<'_, D, R>,
    esp: &mut Target<'_, D, R>,
    running: KernelName,
    update: &Header,
    mut contents: impl Read,
    progress: &mut dyn FnMut(&str),
) -> Result<(), String> {
    // From here on, there is no way back to the system before the running one.
    kernels::rename(esp.device, |name| (name == running).then_some(name.state))
        .map_err(|error| format!("removing the old kernel: {error}"))?;
    progress("writing the update");
    write_slot(slot.device, &mut contents.by_ref().take(update.slot), &mut |_| ())
        .map_err(|error| error.to_string())?;
    let mut kernel = Vec::new();
    contents.read_to_end(&mut kernel).map_err(|error| format!("receiving the kernel: {error}"))?;
    // The last block is filled with zeros.
    kernel.truncate(usize::try_from(update.kernel).unwrap_or(usize::MAX));
    kernels::add(esp.device, update.generation, &kernel)
        .map_err(|error| format!("writing the kernel to the boot partition: {error}"))?;

    progress("checking the update");
    let stored = || (slot.stored)().map_err(step("opening the slot"));
    check_slot(stored, &update.root, &mut |_| ()).map_err(|error| error.to_string())?;
    let is_stored =
        (esp.stored)().and_then(|mut esp| kernels::is_stored(&mut esp, update.generation, &kernel));
    match is_stored {
        Ok(true) => Ok(()),
        Ok(false) => {
            Err("the kernel on the disk differs from what was written: the disk is defective".to_owned())
        }
        Err(error) => Err(format!("reading the kernel: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Cursor, Write};
    use std::os::unix::fs::FileExt;

    use image_format::boot_entries::Tries;
    use image_format::fat::Volume;
    use image_format::kernel_name::KernelState;
    use image_format::{Digest, bios, esp, uki};
    use power_cuts::Recorder;

    use super::*;

    /// A small disk with the boot partition, two slots, and a last sector that shows what was reported as complete.
    const ESP: (u64, u64) = (1 << 20, 36 << 20);
    const SLOTS: [(u64, u64); 2] = [(37 << 20, 1 << 20), (38 << 20, 1 << 20)];
    const REPORTED: u64 = 39 << 20;
    const SIZE: u64 = REPORTED + 512;

    #[derive(Debug, Clone, PartialEq, Eq)]
    struct System {
        generation: u64,
        slot: Vec<u8>,
        root: Digest,
        kernel: Vec<u8>,
    }

    impl System {
        /// A slot, and a kernel for it.
        fn new(generation: u64) -> Self {
            let (slot, root) = power_cuts::slot(20, generation as u8);
            Self { generation, slot, root, kernel: kernel(&root) }
        }

        fn header(&self) -> Header {
            Header {
                role: String::new(),
                version: String::new(),
                arch: String::new(),
                components: None,
                generation: self.generation,
                expires: jiff::Timestamp::MAX,
                kubernetes: None,
                etcd: None,
                root: self.root,
                slot: self.slot.len() as u64,
                kernel: self.kernel.len() as u64,
                is_signed: false,
                index: Digest::of(b""),
            }
        }
    }

    fn kernel(root: &Digest) -> Vec<u8> {
        let cmdline = format!("slipway.root={root}");
        uki::with_sections(&[
            (".osrel", b"ID=slipway"),
            (".cmdline", cmdline.as_bytes()),
            (".linux", &[9; 10_000]),
            (".initrd", &[8; 5000]),
        ])
    }

    fn partition(disk: &File, (start, length): (u64, u64)) -> Recorder {
        Recorder::new(disk.try_clone().unwrap()).partition(start, length)
    }

    /// A disk on which `running` was installed, after an upgrade from `old`.
    fn disk(old: &System, running: &System) -> File {
        let disk = tempfile::tempfile().unwrap();
        disk.set_len(SIZE).unwrap();
        let mut esp = partition(&disk, ESP);
        let mut kernel = Cursor::new(&old.kernel);
        esp::write_system(
            &mut esp,
            512,
            &mut [("EFI/BOOT/BOOTX64.EFI", &b"loader"[..])],
            old.generation,
            &mut kernel,
            7,
        )
        .unwrap();
        kernels::add(&mut esp, running.generation, &running.kernel).unwrap();
        kernels::rename(&mut esp, |_| Some(KernelState::Good)).unwrap();
        for (system, (start, _)) in [running, old].into_iter().zip(SLOTS) {
            disk.write_all_at(&system.slot, start).unwrap();
        }
        disk
    }

    /// Checks the kernels that the boot loader or an operator may choose, and returns the one that boots.
    fn boot(disk: &File, systems: &[System]) -> Result<KernelName, String> {
        let found = kernels::list(&mut partition(disk, ESP)).map_err(|error| error.to_string())?;
        let can_boot = |kernel: &&kernels::Kernel| kernel.name.state != KernelState::New;
        let mut names = Vec::new();
        for kernel in found.iter().filter(can_boot) {
            let system =
                systems.iter().find(|system| system.root == kernel.root).ok_or("an unknown kernel")?;
            let stored = kernels::read(&mut partition(disk, ESP), kernel);
            if stored.map_err(|error| error.to_string())? != system.kernel {
                return Err(format!("{} is damaged", kernel.name));
            }
            let expected = bios::kernel_file(&mut Cursor::new(&system.kernel)).unwrap();
            if bios_file(disk, system.generation).map_err(|error| error.to_string())? != expected {
                return Err(format!("GRUB does not find {}", kernel.name));
            }
            let is_complete = |slot: &(u64, u64)| {
                check_slot(|| Ok(partition(disk, *slot)), &kernel.root, &mut |_| ()).is_ok()
            };
            if !SLOTS.iter().any(is_complete) {
                return Err(format!("{} has no slot", kernel.name));
            }
            names.push(kernel.name);
        }
        names.into_iter().max_by_key(|name| name.generation).ok_or_else(|| "no kernel".to_owned())
    }

    fn bios_file(disk: &File, generation: u64) -> io::Result<Vec<u8>> {
        let mut volume = Volume::open(partition(disk, ESP))?;
        let files = volume.list(bios::DIRECTORY)?;
        let file = files.iter().find(|file| file.name == bios::kernel_file_name(generation));
        volume.read(file.ok_or(io::ErrorKind::NotFound)?, 0..u64::MAX)
    }

    fn report(disk: &Recorder) {
        disk.partition(REPORTED, 512).write_all(&[1; 512]).unwrap();
    }

    fn was_reported(disk: &File) -> bool {
        let mut reported = [0];
        disk.read_exact_at(&mut reported, REPORTED).unwrap();
        reported == [1]
    }

    fn upgrade(disk: &Recorder, running: &System, update: &System) -> Result<(), String> {
        let (mut slot, mut esp) = (disk.partition(SLOTS[1].0, SLOTS[1].1), disk.partition(ESP.0, ESP.1));
        write(
            &mut Target { device: &mut slot, stored: &|| Ok(disk.partition(SLOTS[1].0, SLOTS[1].1)) },
            &mut Target { device: &mut esp, stored: &|| Ok(disk.partition(ESP.0, ESP.1)) },
            KernelName { generation: running.generation, state: KernelState::Good },
            &update.header(),
            &[&update.slot[..], &update.kernel].concat()[..],
            &mut |_| (),
        )
    }

    #[test]
    fn an_upgrade_survives_power_cuts() {
        let systems = [1, 2, 3].map(System::new);
        let [old, running, update] = &systems;
        let start = || disk(old, running);
        assert_eq!(boot(&start(), &systems).unwrap().generation, 2);
        let disk = Recorder::new(start());
        upgrade(&disk, running, update).unwrap();
        let new = KernelName { generation: 3, state: KernelState::New };
        let change = |name: KernelName| if name == new { KernelState::FIRST_TRIAL } else { name.state };
        kernels::rename(&mut disk.partition(ESP.0, ESP.1), |name| Some(change(name))).unwrap();
        report(&disk);

        power_cuts::check("upgrade", &disk.log(), &start, &|disk| match (
            boot(disk, &systems)?.generation,
            was_reported(disk),
        ) {
            (2, false) | (3, _) => Ok(()),
            (generation, reported) => Err(format!("boots generation {generation}, reported: {reported}")),
        });
    }

    #[test]
    fn keeping_an_update_survives_power_cuts() {
        let systems = [1, 2].map(System::new);
        let trial = KernelState::Trial(Tries { left: 1, done: 1 });
        let start = || {
            let disk = disk(&systems[0], &systems[1]);
            let change = |name: KernelName| Some(if name.generation == 2 { trial } else { name.state });
            kernels::rename(&mut partition(&disk, ESP), change).unwrap();
            disk
        };
        let disk = Recorder::new(start());
        kernels::rename(&mut disk.partition(ESP.0, ESP.1), |_| Some(KernelState::Good)).unwrap();
        report(&disk);
        power_cuts::check("keeping an update", &disk.log(), &start, &|disk| match boot(disk, &systems)? {
            KernelName { generation: 2, state: KernelState::Good } => Ok(()),
            KernelName { generation: 2, state } if state == trial && !was_reported(disk) => Ok(()),
            name => Err(format!("boots {name}")),
        });
    }

    #[test]
    fn a_disk_that_only_uefi_can_boot_gets_updates() {
        let disk = tempfile::tempfile().unwrap();
        disk.set_len(SIZE).unwrap();
        let (mut esp, systems) = (partition(&disk, ESP), [1, 2].map(System::new));
        let mut files: [(&str, &mut dyn Read); 1] =
            [("EFI/Linux/slipway-0000000001.efi", &mut &systems[0].kernel[..])];
        esp::write(&mut esp, 512, &mut files, 7).unwrap();
        kernels::add(&mut esp, 2, &systems[1].kernel).unwrap();
        let names: Vec<_> =
            kernels::list(&mut esp).unwrap().iter().map(|kernel| kernel.name.to_string()).collect();
        assert_eq!(names, ["slipway-0000000001.efi", "slipway-0000000002.new"]);
    }

    #[test]
    fn every_part_of_a_large_kernel_is_compared() {
        let disk = disk(&System::new(1), &System::new(2));
        let mut esp = partition(&disk, ESP);
        let system: Vec<u8> = (0..2_500_000_u32).map(|at| (at % 251) as u8).collect();
        let kernel = [System::new(3).kernel, system].concat();
        kernels::add(&mut esp, 3, &kernel).unwrap();
        assert!(kernels::is_stored(&mut esp, 3, &kernel).unwrap());
        assert!(!kernels::is_stored(&mut esp, 3, &kernel[..kernel.len() - 1]).unwrap());
        for at in [0, (1 << 20) - 1, 1 << 20, kernel.len() - 1] {
            let mut other = kernel.clone();
            other[at] ^= 1;
            assert!(!kernels::is_stored(&mut esp, 3, &other).unwrap(), "at {at}");
        }
    }

    #[test]
    fn a_defective_disk_is_noticed_before_the_update_can_boot() {
        let systems = [1, 2, 3].map(System::new);
        let [old, running, update] = &systems;
        let good = disk(old, running);
        upgrade(&Recorder::new(good.try_clone().unwrap()), running, update).unwrap();
        let mut bytes = vec![0; ESP.1 as usize];
        good.read_exact_at(&mut bytes, ESP.0).unwrap();
        let root = update.root.to_string();
        let kernel = bytes.windows(64).position(|part| part == root.as_bytes()).unwrap();
        for at in [SLOTS[1].0 + 50_000, ESP.0 + kernel as u64] {
            let file = disk(old, running);
            let disk = Recorder::new(file.try_clone().unwrap());
            disk.damage(at);
            let error = upgrade(&disk, running, update).unwrap_err();
            assert!(error.contains("differs from what was written"), "{error}");
            assert_eq!(boot(&file, &systems).unwrap().generation, 2);
        }
    }
}
