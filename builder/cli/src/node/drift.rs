//! Compares the configs that machines run with those in the cluster's directory.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use fleet::cluster::directory;

/// The serials in the directory, by machine.
#[derive(Default)]
pub(super) struct Serials(BTreeMap<String, u64>);

impl Serials {
    /// Empty for users who have only credentials.
    pub(super) fn read(cluster: &Path) -> Result<Self> {
        if !cluster.join("machines").exists() {
            return Ok(Self::default());
        }
        let configs = directory::read_any_configs(cluster)?;
        Ok(Self(configs.into_iter().map(|(name, config)| (name.to_string(), config.header.serial)).collect()))
    }

    /// Says how the directory differs from a machine.
    pub(super) fn remark(&self, machine: &str, running: u64) -> Option<String> {
        let own = self.0.get(machine)?;
        match own.cmp(&running) {
            Ordering::Less => Some(format!("this directory is behind: it has {own}")),
            Ordering::Equal => None,
            Ordering::Greater => Some(format!("{own} is not in use yet")),
        }
    }
}
