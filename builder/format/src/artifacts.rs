//! `artifacts.json`: the files of a role and the kernel command line that boots them.

use serde::{Deserialize, Serialize};

use crate::Digest;

pub const FILE: &str = "artifacts.json";

/// Paths are relative to the index, so the directory can be moved. Labs of older versions ignore new fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Artifacts {
    pub role: String,
    pub version: String,
    /// The slot's dm-verity root hash.
    pub root_hash: Digest,
    /// Offset of the verity superblock in the slot image.
    pub hash_offset: u64,
    pub slot: String,
    pub initramfs: String,
    pub kernel: Kernels,
    /// Required kernel command line. The boot loader adds a console.
    pub cmdline: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Kernels {
    /// For real machines. The key is older than images for arm64.
    #[serde(rename = "x86-64")]
    pub linux: String,
    /// User-mode Linux.
    pub um: String,
}

impl Artifacts {
    pub fn to_json(&self) -> serde_json::Result<String> {
        Ok(format!("{}\n", serde_json::to_string_pretty(self)?))
    }

    pub fn from_json(text: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(text)
    }
}
