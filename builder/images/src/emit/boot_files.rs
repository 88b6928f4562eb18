//! The files that boot media have in common.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use image_format::Digest;
use image_format::contents::Contents as _;
use image_format::manifest::Kind;
use image_format::medium::{BIOS_LOADER, KERNEL, LOADER, SLOT};
use machine_config::Arch;
use trust::signing::SigningKey;

use super::artifact::stored;
use super::bios::BiosLoader;
use super::boot_tools::BootTools;
use super::role::RoleImage;
use super::secure_boot::Signatures;
use super::uki::Uki;
use crate::compose::Rootfs;
use crate::store::Store;

#[derive(Debug, Clone)]
pub struct Kernel {
    pub image: PathBuf,
    /// An uncompressed cpio archive that precedes the initramfs. VMs don't need it.
    pub microcode: Option<PathBuf>,
}

/// The contents of media.
#[derive(Debug, Clone)]
pub struct BootFiles {
    pub role: String,
    pub arch: Arch,
    pub version: String,
    /// Of new installations: the time of the build.
    pub generation: u64,
    /// The slot's root hash. Identifiers are derived from it.
    pub root: Digest,
    pub cmdline: String,
    pub slot: PathBuf,
    pub kernel: Kernel,
    pub initramfs: PathBuf,
    /// systemd-boot.
    pub loader: PathBuf,
    /// GRUB. Empty for arm64.
    pub bios_loader: PathBuf,
    /// The unified kernel image.
    pub uki: PathBuf,
    pub release: Option<Release>,
}

fn consoles(arch: Arch) -> &'static str {
    match arch {
        // The last one is also `/dev/console`.
        Arch::X86_64 => " console=tty0 console=ttyS0,115200",
        // The firmware names the serial port. `ttyAMA0` would be the Bluetooth chip of a Raspberry Pi.
        Arch::Arm64 => "",
    }
}

impl BootFiles {
    /// Makes the unified kernel image of a role. Signed files are written to `signed`.
    pub fn new(
        store: &Store,
        tools: &BootTools,
        signatures: &Signatures,
        (rootfs, image): (&Rootfs, &RoleImage),
        kernel: &Kernel,
        signed: &Path,
    ) -> Result<Self> {
        let arch = rootfs.arch;
        let cmdline = format!("{}{}", image.artifacts.cmdline, consoles(arch));
        let (slot, initramfs) = (image.file(&image.artifacts.slot)?, image.file(&image.artifacts.initramfs)?);
        // systemd-boot sorts kernels by this version before their file names, which have the generation.
        let os_release = read_text(rootfs, "/etc/os-release")?.replace("VERSION_ID=", "SLIPWAY_VERSION=");
        let uki = Uki::new(tools, kernel, initramfs, &cmdline, &os_release)?;
        let uki = stored(store, &uki, &|_| ())?.path;
        let loader = tools.loader(&format!("usr/lib/systemd/boot/efi/systemd-boot{}.efi", arch.efi()));
        let bios_loader = match arch.has_bios() {
            true => stored(store, &BiosLoader { tools }, &|_| ())?.path,
            false => File::create(signed.join(BIOS_LOADER)).map(|_| signed.join(BIOS_LOADER))?,
        };
        Ok(Self {
            role: image.artifacts.role.clone(),
            version: image.artifacts.version.clone(),
            generation: u64::try_from(rootfs.built.as_second()).unwrap_or(0),
            root: image.artifacts.root_hash,
            slot: slot.to_owned(),
            initramfs: initramfs.to_owned(),
            loader: signatures.apply(tools, &loader, LOADER, signed)?,
            uki: signatures.apply(tools, &uki, KERNEL, signed)?,
            bios_loader,
            arch,
            cmdline,
            kernel: kernel.clone(),
            release: None,
        })
    }

    /// The files for `/medium`, by name.
    pub(super) fn medium(&self) -> [(&'static str, &Path); 4] {
        [(SLOT, &self.slot), (LOADER, &self.loader), (KERNEL, &self.uki), (BIOS_LOADER, &self.bios_loader)]
    }
}

fn read_text(rootfs: &Rootfs, path: &str) -> Result<String> {
    let node = rootfs.tree.manifest().get(&path.parse()?);
    let Some(Kind::File { sha256, .. }) = node.map(|node| &node.kind) else { bail!("there is no {path}") };
    let mut text = String::new();
    rootfs.contents.open(sha256)?.read_to_string(&mut text).with_context(|| format!("reading {path}"))?;
    Ok(text)
}

/// What only updates have.
#[derive(Debug, Clone)]
pub struct Release {
    pub signer: Arc<SigningKey>,
    /// Versions of components, which decide the order in which machines are upgraded.
    pub kubernetes: Option<String>,
    pub etcd: Option<String>,
    /// The optional ones.
    pub components: BTreeSet<String>,
}

pub(super) fn open(path: &Path) -> Result<File> {
    File::open(path).with_context(|| format!("opening {}", path.display()))
}

/// Copies the contents, but not the read-only mode of the store.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    let copying = || format!("copying {} to {}", from.display(), to.display());
    let mut new = File::create(to).with_context(copying)?;
    io::copy(&mut open(from)?, &mut new).with_context(copying)?;
    Ok(())
}
