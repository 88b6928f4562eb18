//! The directory for a network boot: iPXE for UEFI and BIOS, its script, and the two files that the script loads.
//!
//! The paths in the script are relative, so any HTTP or TFTP server can offer the directory at any place.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use anyhow::{Context as _, Result};
use image_format::manifest::{Manifest, Node};
use image_format::{Digest, cpio};
use machine_config::Arch;

use super::boot_files::{BootFiles, copy, open};
use super::boot_tools::BootTools;
use crate::file_contents::FileContents;

pub const DIRECTORY: &str = "pxe";
pub const SCRIPT: &str = "boot.ipxe";
const KERNEL: &str = "vmlinuz";
const INITRD: &str = "initrd.img";

/// iPXE with its own drivers, and with those of the firmware, for UEFI; then the same for BIOS.
const IPXE: [&str; 4] = ["ipxe.efi", "snponly.efi", "ipxe.pxe", "undionly.kpxe"];

pub(super) fn write(files: &BootFiles, tools: &BootTools, directory: &Path) -> Result<()> {
    let directory = directory.join(DIRECTORY);
    fs::create_dir(&directory).with_context(|| format!("creating {}", directory.display()))?;
    copy(&files.kernel.image, &directory.join(KERNEL))?;
    let initrd = directory.join(INITRD);
    write_initrd(files, &initrd).with_context(|| format!("writing {}", initrd.display()))?;
    for name in if files.arch == Arch::Arm64 { &["ipxe-arm64.efi"][..] } else { &IPXE } {
        copy(&tools.file("usr/lib/ipxe").join(name), &directory.join(name))?;
    }
    let path = directory.join(SCRIPT);
    fs::write(&path, script(files)).with_context(|| format!("writing {}", path.display()))
}

/// Joins microcode, initramfs, and the files for `/medium`, which the kernel unpacks one after the other.
///
/// iPXE can join files, too. But with UEFI, only versions since May 2021 do, and firmware and NICs have older ones.
fn write_initrd(files: &BootFiles, path: &Path) -> Result<()> {
    let mut initrd = File::create(path)?;
    for archive in files.kernel.microcode.iter().chain([&files.initramfs]) {
        let length = io::copy(&mut open(archive)?, &mut initrd)?;
        // The kernel finds an uncompressed archive only at a multiple of four bytes.
        io::copy(&mut io::repeat(0).take(length.wrapping_neg() % 4), &mut initrd)?;
    }
    let (mut medium, mut contents) = (Manifest::new(), FileContents::default());
    medium.insert("/medium".parse()?, Node::directory(0o755))?;
    for (name, file) in files.medium() {
        let (sha256, size) = Digest::of_reader(&mut open(file)?)?;
        medium.insert(format!("/medium/{name}").parse()?, Node::file(sha256, size, 0o644))?;
        contents.add_file(sha256, file.to_owned());
    }
    Ok(cpio::write(&medium, &contents, 0, initrd)?)
}

fn script(files: &BootFiles) -> String {
    let BootFiles { role, version, cmdline, .. } = files;
    // `initrd` is for UEFI. With BOOTIF, the machine uses the NIC that it booted from.
    format!(
        "#!ipxe\n# {role} {version}\n\
         kernel {KERNEL} initrd={INITRD} {cmdline} BOOTIF=01-${{netX/mac:hexhyp}}\n\
         initrd {INITRD}\nboot\n"
    )
}
