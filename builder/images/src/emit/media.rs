//! Boot media: everything that starts a role on real machines and VMs.
//!
//! Each kind is a module with a `write` function. Media are not in the store, because assembling one takes as long as
//! copying it. Equal files give equal media.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use image_format::medium::KERNEL;

use super::boot_files::{BootFiles, copy};
use super::boot_tools::BootTools;
use super::{disk, iso, pi4, pxe, update};

/// What `slipway build --artifact` makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Medium {
    /// Disk for UEFI and BIOS: disk.raw and disk.qcow2
    Disk,
    /// The same disk for VMware and VirtualBox: disk.vmdk
    Vmdk,
    /// The same disk for Hyper-V: disk.vhdx
    Vhdx,
    /// The same disk for Azure: disk.vhd
    Vhd,
    /// The same disk for Google Cloud: disk.tar.gz
    Gce,
    /// The same disk for a Raspberry Pi 4, untested on hardware: pi4.img
    Pi4,
    /// CD and USB stick for UEFI and BIOS: ROLE.iso
    Iso,
    /// Network boot with iPXE: pxe/
    Pxe,
    /// Unified kernel image: slipway.efi
    Uki,
    /// Signed update for `slipway upgrade`: ROLE.update
    Update,
}

impl Medium {
    /// Writes the medium's files to `directory`, which has none of them yet.
    pub fn write(self, files: &BootFiles, tools: &BootTools, directory: &Path) -> Result<()> {
        match self {
            Self::Disk => disk::write(files, tools, directory),
            // vSphere imports only this kind.
            Self::Vmdk => disk::write_as(
                "vmdk",
                "subformat=streamOptimized,adapter_type=lsilogic",
                files,
                tools,
                directory,
            ),
            // Microsoft recommends small blocks for Linux.
            Self::Vhdx => disk::write_as("vhdx", "subformat=dynamic,block_size=1M", files, tools, directory),
            Self::Vhd => disk::write_vhd(files, tools, directory),
            Self::Gce => disk::write_gce(files, directory),
            Self::Pi4 => pi4::write(files, tools, directory),
            Self::Iso => iso::write(files, tools, directory),
            Self::Pxe => pxe::write(files, tools, directory),
            Self::Uki => copy(&files.uki, &directory.join(KERNEL)),
            Self::Update => update::write(files, directory),
        }
    }

    /// Makes the medium in `directory` and replaces an older one. Returns the new files.
    pub fn publish(self, files: &BootFiles, tools: &BootTools, directory: &Path) -> Result<Vec<PathBuf>> {
        let writing = || format!("writing to {}", directory.display());
        fs::create_dir_all(directory).with_context(writing)?;
        let staging = tempfile::tempdir_in(directory).with_context(writing)?;
        self.write(files, tools, staging.path())?;
        let mut published = Vec::new();
        for entry in fs::read_dir(staging.path()).with_context(writing)? {
            let entry = entry.with_context(writing)?;
            let to = directory.join(entry.file_name());
            if to.is_dir() {
                fs::remove_dir_all(&to).with_context(|| format!("removing {}", to.display()))?;
            }
            fs::rename(entry.path(), &to).with_context(|| format!("writing {}", to.display()))?;
            published.push(to);
        }
        published.sort();
        Ok(published)
    }
}
