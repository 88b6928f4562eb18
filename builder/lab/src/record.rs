//! `up.json`: what `lab up` records beside the lab's description.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use cluster::private_file::{self, Readers};
use lab::LabDir;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct UpRecord {
    /// The directory of the images and of `tools/kubectl`.
    pub images: PathBuf,
    /// The cluster's directory.
    pub cluster: PathBuf,
    /// The directory of which `cluster` is a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<PathBuf>,
    /// The machines that should become Ready.
    pub nodes: Vec<String>,
    /// Seconds from power-on until each node was Ready.
    #[serde(default)]
    pub ready: BTreeMap<String, f64>,
    /// Why the lab did not come up.
    #[serde(default)]
    pub failure: Option<String>,
}

impl UpRecord {
    pub fn read(dir: &LabDir) -> Result<Self> {
        let path = path(dir);
        let text = std::fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("reading {}", path.display()))
    }

    /// Like [`Self::read`], for a lab that may have no record yet.
    pub fn find(dir: &LabDir) -> Result<Option<Self>> {
        if !path(dir).try_exists().with_context(|| format!("looking for {}", path(dir).display()))? {
            return Ok(None);
        }
        Self::read(dir).map(Some)
    }

    pub fn write(&self, dir: &LabDir) -> Result<()> {
        let path = path(dir);
        let text = serde_json::to_vec_pretty(self).with_context(|| format!("writing {}", path.display()))?;
        private_file::write(&path, &text, Readers::Owner)
    }

    pub fn kubectl(&self) -> PathBuf {
        self.images.join("tools/kubectl")
    }
}

/// The kubeconfig with the address of the lab's forwarded port.
pub fn kubeconfig_path(dir: &LabDir) -> PathBuf {
    dir.path().join("kube.config")
}

/// The directory of a cluster that exists only in this lab.
pub fn own_cluster_path(dir: &LabDir) -> PathBuf {
    dir.path().join("cluster.made")
}

/// Exists after `lab up --lab-only`.
pub fn lab_only_path(dir: &LabDir) -> PathBuf {
    dir.path().join("lab-only")
}

fn path(dir: &LabDir) -> PathBuf {
    dir.path().join("up.json")
}
