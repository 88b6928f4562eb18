//! All files of a role that boot without firmware.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use image_format::artifacts::{self, Artifacts};

use super::artifact::{Artifact as _, stored};
use super::artifacts::describe;
use super::initramfs::Initramfs;
use super::publish::Output;
use super::slot::{Slot, SlotImage};
use crate::compose::Rootfs;
use crate::sbom;
use crate::size::{self, Measured, Sizes};
use crate::store::Store;

/// The same binary is PID 1 of the machine and of the initramfs.
const INIT: &str = "/usr/sbin/init";

/// File name of the root file system's manifest.
pub const MANIFEST: &str = "manifest.json";

/// The finished files of a role.
#[derive(Debug)]
pub struct RoleImage {
    pub artifacts: Artifacts,
    pub sizes: Sizes,
    /// Files by name, the index last.
    pub files: Vec<(&'static str, Output)>,
    /// The slot image was in the store already.
    pub from_store: bool,
}

impl RoleImage {
    /// The path of a stored file.
    pub(super) fn file(&self, name: &str) -> Result<&Path> {
        match self.files.iter().find(|(file, _)| *file == name) {
            Some((_, Output::Stored(path))) => Ok(path),
            _ => bail!("the image of role {} has no file {name}", self.artifacts.role),
        }
    }
}

/// Makes the files of a role.
pub fn role(store: &Store, rootfs: &Rootfs, progress: &dyn Fn(&str)) -> Result<RoleImage> {
    let Rootfs { role, version, tree, initramfs: modules, contents, .. } = rootfs;
    let manifest = tree.manifest();
    let init = manifest.get(&INIT.parse()?).with_context(|| format!("no component contains {INIT}"))?;
    let image = stored(store, &SlotImage { store, manifest, contents, progress }, progress)?;
    let initramfs = stored(store, &Initramfs::new(init, modules, contents)?, progress)?;

    let open = |path: &Path| File::open(path).with_context(|| format!("opening {}", path.display()));
    let (slot_file, initramfs_file) = (open(&image.path)?, open(&initramfs.path)?);
    let slot = Slot::read(&slot_file).with_context(|| format!("reading {}", image.path.display()))?;
    let measured = Measured {
        slot: slot.size(),
        initramfs: initramfs_file.metadata().context("measuring the initramfs")?.len(),
        budget: size::budget(role),
    };
    let sizes = Sizes::measure(&role.name, tree, BufReader::new(slot_file), measured)?;
    sizes.check()?;
    let mut index = describe(&role.name, version, &slot, rootfs.arch);
    index.cmdline.extend(role.kernel_arguments.iter().map(|argument| format!(" {argument}")));
    let files = vec![
        (SlotImage::FILE, Output::Stored(image.path)),
        (Initramfs::FILE, Output::Stored(initramfs.path)),
        (MANIFEST, Output::Text(manifest.to_json())),
        (sbom::FILE, Output::Text(rootfs.sbom.clone())),
        (size::FILE, Output::Text(format!("{}\n", serde_json::to_string_pretty(&sizes)?))),
        (artifacts::FILE, Output::Text(index.to_json()?)),
    ];
    Ok(RoleImage { artifacts: index, sizes, files, from_store: image.reused })
}
