//! `index.json` of a cache, and its verification.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use serde::{Deserialize, Serialize};
use trust::envelope;

use super::{Location, Trust};
use crate::store::Store;

pub(super) const FILE: &str = "index.json";
/// In bytes: enough for 70,000 components.
pub(super) const SIZE_MAX: u64 = 16 << 20;
const SIGNATURE_SIZE_MAX: u64 = 4096;
const FORMAT: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Index {
    slipway_cache: u32,
    /// By input key.
    pub components: BTreeMap<Digest, Listed>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Listed {
    pub name: String,
    /// Of the archive.
    pub sha256: Digest,
    pub size: u32,
}

impl Listed {
    pub(super) fn file(&self) -> String {
        format!("{}.tar.zst", self.sha256)
    }
}

/// A signature is named after the digest of its index, so that one rename replaces both.
pub(super) fn signature_file(index: &Digest) -> String {
    format!("{index}.minisig")
}

impl Default for Index {
    fn default() -> Self {
        Self { slipway_cache: FORMAT, components: BTreeMap::new() }
    }
}

impl Index {
    /// Parses `bytes` only after their verification.
    pub(super) fn verify(bytes: &[u8], location: &Location, trust: &Trust, store: &Store) -> Result<Self> {
        let digest = Digest::of(bytes);
        match trust {
            Trust::Digest(pinned) => ensure!(digest == *pinned, "{FILE} has sha256 {digest}, not {pinned}"),
            Trust::Keys(keys) => {
                let signature = location
                    .read(&signature_file(&digest), SIGNATURE_SIZE_MAX, store)
                    .with_context(|| format!("{FILE} is damaged, or its signature is missing"))?;
                envelope::check(&String::from_utf8_lossy(&signature), bytes, keys)?;
            }
        }
        let parsing = || format!("parsing {FILE}");
        let index: serde_json::Value = serde_json::from_slice(bytes).with_context(parsing)?;
        let format = &index["slipway-cache"];
        ensure!(*format == FORMAT, "{FILE} has format {format}, and this slipway reads format {FORMAT}");
        serde_json::from_value(index).with_context(parsing)
    }
}
