//! Reads cluster directories of format 0, which have one bootstrap token for all nodes and no cluster ID.
//!
//! The first command that writes secrets replaces all files and keeps a copy of the old ones.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use toml::{Table, Value};

use super::private_file::{self, Readers};

/// Directory for the copy, below the cluster's.
pub const BACKUP: &str = "format-0";

const CLUSTER_ID: &str = "etcd-founding";
const NODE_TOKENS: &str = "node-tokens";
const TOKENS: [&str; 2] = ["bootstrap-token-id", "bootstrap-token-secret"];

pub fn has_old_secrets(secrets: &Table) -> bool {
    secrets.contains_key(CLUSTER_ID)
}

/// Nodes get new tokens, because each one needs its own.
pub fn convert_secrets(secrets: &mut Table) {
    if let Some(id) = secrets.remove(CLUSTER_ID) {
        secrets.retain(|key, _| !TOKENS.contains(&key));
        secrets.insert("cluster-id".to_owned(), id);
        secrets.insert(NODE_TOKENS.to_owned(), Table::new().into());
    }
}

/// Returns the payload of a machine config with today's fields. All machines need a new config afterwards, because the
/// cluster's ID is missing.
pub fn convert_config(payload: &str) -> Result<Option<String>, toml::de::Error> {
    let mut config: Table = machine_config::nesting::from_str(payload)?;
    let role = config.get("role").and_then(Value::as_table).and_then(|role| role.keys().next().cloned());
    let (Some(Value::Table(header)), Some(role)) = (config.get_mut("header"), role) else { return Ok(None) };
    if header.contains_key("cluster-id") {
        return Ok(None);
    }
    header.insert("cluster-id".to_owned(), BACKUP.into());
    header.insert("role".to_owned(), role.into());
    config.remove("drill");
    if let Some(Value::Table(network)) = config.get_mut("network") {
        network.remove("mac");
    }
    let machines = config.get_mut("cluster").and_then(|cluster| cluster.get_mut("machines"));
    for machine in machines.and_then(Value::as_array_mut).into_iter().flatten() {
        if let Value::Table(machine) = machine
            && let Some(role) = machine.remove("role")
        {
            machine.insert("parts".to_owned(), vec![role].into());
        }
    }
    for (part, settings) in config.get_mut("role").and_then(Value::as_table_mut).into_iter().flatten() {
        let Value::Table(settings) = settings else { continue };
        if let Some(Value::Table(token)) = settings.get_mut("bootstrap-token") {
            token.remove("expires");
        }
        if part == "control-plane" {
            settings.insert(NODE_TOKENS.to_owned(), Table::new().into());
        }
    }
    Ok(Some(config.to_string()))
}

/// Copies all files before they are replaced, but not the lab that a link leads to. An interrupted copy is repeated.
pub fn back_up(directory: &Path) -> Result<()> {
    let backup = directory.join(BACKUP);
    if backup.exists() {
        return Ok(());
    }
    let partial = directory.join("format-0.partial");
    copy(directory, &partial)
        .with_context(|| format!("copying {} to {}", directory.display(), partial.display()))?;
    fs::rename(&partial, &backup).with_context(|| format!("making {}", backup.display()))
}

pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    // Before the directory exists, because it is inside of `from`.
    let entries = fs::read_dir(from)?.collect::<Result<Vec<_>, _>>()?;
    private_file::make_directory(to)?;
    for entry in entries.into_iter().filter(|entry| entry.path() != to) {
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type()?;
        if kind.is_dir() {
            copy(&path, &to)?;
        } else if kind.is_file() {
            private_file::write(&to, &fs::read(&path)?, Readers::Owner)?;
        }
    }
    Ok(())
}
