//! Checks that the files of an output directory belong together.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use image_format::artifacts::{self, Artifacts};
use image_format::manifest::Manifest;
use serde::Serialize;

use super::{InitramfsReport, SlotReport};
use crate::emit;
use crate::size::{self, Sizes};

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ArtifactsReport {
    pub index: Artifacts,
    pub slot: SlotReport,
    pub initramfs: InitramfsReport,
    pub sizes: Sizes,
    /// Existing kernels that the index names.
    pub kernels: Vec<String>,
}

impl ArtifactsReport {
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let read = |name: &str| {
            let path = directory.join(name);
            std::fs::read(&path).with_context(|| format!("reading {}", path.display()))
        };
        let open = |name: &str| {
            let path = directory.join(name);
            std::fs::File::open(&path).with_context(|| format!("opening {}", path.display()))
        };
        let index = Artifacts::from_json(&read(artifacts::FILE)?).context("parsing the index")?;
        let slot =
            SlotReport::read(&open(&index.slot)?).with_context(|| format!("reading {}", index.slot))?;
        ensure!(
            slot.root_hash == index.root_hash && slot.hash_offset == index.hash_offset,
            "the index has the root hash {}, the slot {}",
            index.root_hash,
            slot.root_hash
        );
        ensure!(
            slot.image.role == index.role && slot.image.version == index.version,
            "the index has role {}, version {}, the slot role {}, version {}",
            index.role,
            index.version,
            slot.image.role,
            slot.image.version
        );
        let manifest = Manifest::from_json(&read(emit::MANIFEST)?)?;
        let listed: Vec<&str> = manifest.iter().map(|(path, _)| path.as_str()).collect();
        ensure!(
            slot.files.iter().map(|entry| entry.path.as_str()).eq(listed),
            "{} and the slot list different files",
            emit::MANIFEST
        );
        let initramfs = InitramfsReport::read(&open(&index.initramfs)?)
            .with_context(|| format!("reading {}", index.initramfs))?;
        let sizes = serde_json::from_slice(&read(size::FILE)?).context("parsing the size report")?;
        let kernels = [&index.kernel.linux, &index.kernel.um];
        let kernels = kernels.into_iter().filter(|path| directory.join(path).is_file()).cloned().collect();
        Ok(Self { index, slot, initramfs, sizes, kernels })
    }
}
