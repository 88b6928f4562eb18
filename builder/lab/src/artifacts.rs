//! The images of a lab: reads `artifacts.json` of each role.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use image_format::artifacts::{Artifacts as Index, FILE};
use machine_config::{Arch, RoleName};

/// A role's image. All paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Artifacts {
    pub arch: Arch,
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

impl Artifacts {
    pub fn read(images: &Path, role: &RoleName, arch: Arch) -> Result<Self> {
        let directory = images.join(arch.qualify(role));
        let path = directory.join(FILE);
        let text = std::fs::read(&path).with_context(|| {
            format!("reading {} (build it with: slipway build {role}{})", path.display(), arch.option())
        })?;
        let index = Index::from_json(&text).with_context(|| format!("reading {}", path.display()))?;
        let directory = std::path::absolute(&directory)
            .with_context(|| format!("finding the directory {}", directory.display()))?;
        Ok(Self::in_directory(&directory, index, arch))
    }

    fn in_directory(directory: &Path, index: Index, arch: Arch) -> Self {
        Self {
            arch,
            directory: directory.to_owned(),
            slot: directory.join(index.slot),
            initramfs: directory.join(index.initramfs),
            kernel: directory.join(index.kernel.linux),
            uml_kernel: directory.join(index.kernel.um),
            cmdline: index.cmdline,
        }
    }
}

/// Where `slipway build` puts images.
pub const OUT: &str = "out";

/// The directory of images: the named one, or `images` beside this program as in a release, or `out`.
pub fn image_directory(named: Option<&Path>) -> PathBuf {
    let program = std::env::current_exe().unwrap_or_default();
    match named {
        Some(directory) => directory.to_owned(),
        None => images_beside(&program).unwrap_or_else(|| PathBuf::from(OUT)),
    }
}

fn images_beside(program: &Path) -> Option<PathBuf> {
    Some(program.parent()?.join("images")).filter(|images| images.is_dir())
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
        let artifacts = Artifacts::read(images.path(), &"lb".parse().unwrap(), Arch::X86_64).unwrap();
        assert_eq!(artifacts.slot, directory.join("slot.img"));
        assert_eq!(artifacts.uml_kernel, directory.join("../kernel/linux-um"));
        assert_eq!(artifacts.cmdline, "slipway.root=ab panic=10");
    }

    #[test]
    fn the_error_for_a_missing_image_names_the_build_command() {
        let images = tempfile::tempdir().unwrap();
        let error = Artifacts::read(images.path(), &"worker".parse().unwrap(), Arch::X86_64).unwrap_err();
        assert!(format!("{error:#}").contains("slipway build worker"));
    }

    #[test]
    fn images_of_a_release_are_beside_its_program() {
        let release = tempfile::tempdir().unwrap();
        let program = release.path().join("slipway");
        assert_eq!(images_beside(&program), None);
        std::fs::create_dir(release.path().join("images")).unwrap();
        assert_eq!(images_beside(&program), Some(release.path().join("images")));
        assert_eq!(image_directory(Some(Path::new("mine"))), Path::new("mine"));
    }
}
