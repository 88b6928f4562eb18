//! The images of a lab: reads `artifacts.json` of each role.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use fleet::cluster::Plan;
use image_format::artifacts::{Artifacts as Index, FILE};
use images::emit::Signatures;
use images::make::{Order, make};
use machine_config::RoleName;

use crate::{Context, build};

/// The lab's kernel, below the directory of images.
pub const UML_KERNEL: &str = "kernel/linux-um";

/// A role's image. All paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Artifacts {
    pub directory: PathBuf,
    pub slot: PathBuf,
    pub initramfs: PathBuf,
    /// For QEMU.
    pub kernel: PathBuf,
    /// For User-mode Linux.
    pub uml_kernel: PathBuf,
    /// The kernel's command line, with the root hash.
    pub cmdline: String,
}

/// Makes the images and programs that `out` lacks. Without keys of the user, machines accept any signer.
pub fn make_missing(out: &Path, plan: &Plan, only: &[String], is_uml: bool, context: &Context) -> Result<()> {
    let is_booted = |name: &str| only.is_empty() || only.iter().any(|only| only == name);
    let machines = plan.machines.iter().filter(|machine| is_booted(machine.name.as_str()));
    let roles: BTreeSet<String> = machines.map(|machine| machine.role.to_string()).collect();
    let roles: Vec<String> = roles.into_iter().filter(|role| !out.join(role).join(FILE).exists()).collect();
    // Images come with the kernel for QEMU.
    let programs = [("kernel-um", is_uml, UML_KERNEL), ("kubectl", true, "tools/kubectl")];
    let missing = programs.iter().filter(|(_, is_used, path)| *is_used && !out.join(path).exists());
    let components = missing.map(|(name, ..)| name.parse()).collect::<Result<Vec<_>, _>>()?;
    if roles.is_empty() && components.is_empty() {
        return Ok(());
    }
    let order = Order {
        roles,
        components,
        media: Vec::new(),
        out: out.to_owned(),
        trusted: build::default_keys()?,
        signer: None,
        signatures: Signatures::None,
    };
    make(&Arc::new(context.build(context.options())?), &order, &|_| ()).context("making images for the lab")
}

impl Artifacts {
    pub fn read(images: &Path, role: &RoleName) -> Result<Self> {
        let directory = images.join(role.as_str());
        let path = directory.join(FILE);
        let text = std::fs::read(&path)
            .with_context(|| format!("reading {} (build it with: slipway build {role})", path.display()))?;
        let index = Index::from_json(&text).with_context(|| format!("reading {}", path.display()))?;
        let directory = std::path::absolute(&directory)
            .with_context(|| format!("finding the directory {}", directory.display()))?;
        Ok(Self::in_directory(&directory, index))
    }

    fn in_directory(directory: &Path, index: Index) -> Self {
        Self {
            directory: directory.to_owned(),
            slot: directory.join(index.slot),
            initramfs: directory.join(index.initramfs),
            kernel: directory.join(index.kernel.x86_64),
            uml_kernel: directory.join(index.kernel.um),
            cmdline: index.cmdline,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_become_absolute() {
        let images = tempfile::tempdir().unwrap();
        let directory = images.path().join("lb");
        std::fs::create_dir(&directory).unwrap();
        let index = r#"{"role":"lb","version":"0.1.0","root-hash":"HASH","hash-offset":4096,"slot":"slot.img",
            "initramfs":"initramfs.cpio.zst","kernel":{"x86-64":"../kernel/vmlinuz","um":"../kernel/linux-um"},
            "cmdline":"slipway.root=ab panic=10"}"#;
        std::fs::write(directory.join(FILE), index.replace("HASH", &"ab".repeat(32))).unwrap();
        let artifacts = Artifacts::read(images.path(), &"lb".parse().unwrap()).unwrap();
        assert_eq!(artifacts.slot, directory.join("slot.img"));
        assert_eq!(artifacts.uml_kernel, directory.join("../kernel/linux-um"));
        assert_eq!(artifacts.cmdline, "slipway.root=ab panic=10");
    }

    #[test]
    fn the_error_for_a_missing_image_names_the_build_command() {
        let images = tempfile::tempdir().unwrap();
        let error = Artifacts::read(images.path(), &"worker".parse().unwrap()).unwrap_err();
        assert!(format!("{error:#}").contains("slipway build worker"));
    }
}
