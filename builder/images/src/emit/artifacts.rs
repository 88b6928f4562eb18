//! The index of a role's files, with the kernel command line of every machine.

use image_format::artifacts::{Artifacts, Kernels};
use machine_config::Arch;

use super::artifact::Artifact as _;
use super::initramfs::Initramfs;
use super::slot::{Slot, SlotImage};

/// Kernel command line of every machine.
///
/// `panic=10` leaves ten seconds to read the console before the reboot. `oops=panic` makes a new version that fails before
/// PID 1 runs end its trial.
///
/// With a BIOS, ramoops keeps the kernel log of a panic or shutdown in 1 MiB of memory that survives a warm reboot. The
/// kernel chooses the place. A fixed one (`memmap=`) is unknown to firmware and boot loaders, which may put the kernel
/// there, and it turns physical KASLR off. The alignment keeps the place away from the end of memory, which BIOS and
/// GRUB overwrite. The log is lost if KASLR puts the kernel there, or firmware clears the memory.
///
/// `bdev_allow_write_mounted=1` lets Kubernetes enlarge mounted file systems with resize2fs. Debian's kernel allows that by
/// default, the lab's does not.
///
/// The other words from `slab_nomerge` on harden Debian's kernel: see kernel-config/README.md.
const CMDLINE: &str = include_str!("cmdline.txt").trim_ascii_end();

pub(super) fn describe(role: &str, version: &str, slot: &Slot, arch: Arch) -> Artifacts {
    Artifacts {
        role: role.to_owned(),
        version: version.to_owned(),
        root_hash: slot.root,
        hash_offset: slot.hash_offset,
        slot: SlotImage::FILE.to_owned(),
        initramfs: Initramfs::FILE.to_owned(),
        kernel: Kernels {
            linux: format!("../{}/vmlinuz", arch.qualify("kernel")),
            um: "../kernel/linux-um".to_owned(),
        },
        cmdline: format!("slipway.root={} {CMDLINE}", slot.root),
    }
}

#[cfg(test)]
mod tests {
    use image_format::Digest;
    use image_format::verity::Superblock;

    use super::*;

    fn value(option: &str) -> &str {
        let mut values = CMDLINE.split(' ').filter_map(|word| word.strip_prefix(option)?.strip_prefix('='));
        let value = values.next().unwrap_or_else(|| panic!("no {option}"));
        assert_eq!(values.next(), None, "{option} is given twice");
        value
    }

    #[test]
    fn ramoops_gets_memory_that_the_kernel_has_found_free() {
        assert_eq!(value("reserve_mem").rsplit(':').next(), Some(value("ramoops.mem_name")));
        for option in ["nokaslr", "memmap", "mem_address", "$"] {
            assert!(!CMDLINE.contains(option), "{option}");
        }
    }

    #[test]
    fn ordinary_shutdowns_do_not_write_to_the_flash_of_the_firmware() {
        assert!(!CMDLINE.contains("always_kmsg_dump"));
    }

    #[test]
    fn mounted_file_systems_can_be_enlarged() {
        assert_eq!(value("bdev_allow_write_mounted"), "1");
    }

    #[test]
    fn the_index_reads_back_and_has_the_keys_that_the_lab_expects() {
        let superblock = Superblock { uuid: [0; 16], data_blocks: 2, salt: Vec::new() };
        let slot = Slot { root: Digest::of(b"root"), hash_offset: 4096, superblock };
        let artifacts = describe("worker", "1", &slot, Arch::X86_64);
        let text = artifacts.to_json().unwrap();
        assert_eq!(Artifacts::from_json(text.as_bytes()).unwrap(), artifacts);
        for key in ["\"root-hash\"", "\"hash-offset\"", "\"x86-64\"", "\"cmdline\""] {
            assert!(text.contains(key), "{key} in {text}");
        }
    }
}
