//! The keys for Secrets that a control plane has. Its config shows their numbers.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use machine_config::encryption::EncryptionKeys;
use node_api::reply::Config;
use toml::Table;

/// Empty for other roles.
pub fn numbers(config: &Config) -> Result<BTreeSet<u32>> {
    let reading = || format!("reading the config of {}", config.machine);
    let table: Table = config.text.parse().with_context(reading)?;
    let keys = table.get("role").and_then(|role| role.get("control-plane")?.get("encryption-key"));
    let keys: Option<EncryptionKeys> =
        keys.cloned().map(toml::Value::try_into).transpose().with_context(reading)?;
    Ok(keys.iter().flat_map(EncryptionKeys::numbers).collect())
}
