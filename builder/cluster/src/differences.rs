//! Describes how two configs of a machine differ, with the keys of the description and without secrets. Pure.

use std::collections::BTreeSet;

use machine_config::MachineConfig;
use machine_config::redact::redact;
use toml::{Table, Value};

use super::manifests;

/// Sections of a config, and their names in the description.
const NAMES: [(&str, &str); 18] = [
    ("cluster.pod-subnet", "network.pods"),
    ("cluster.service-subnet", "network.services"),
    ("cluster.more-services", "network.more-services"),
    ("cluster.node-prefix", "network.node-prefix"),
    ("cluster.pools", "pool"),
    ("cluster.workers", "subnets of workers"),
    ("programs.config.audit-policy", "files.audit-policy"),
    ("programs.config.pod-security", "files.pod-security"),
    ("programs.config", "config"),
    ("programs.flags", "flags"),
    ("cluster.endpoint", "endpoint"),
    ("cluster.kubernetes", "kubernetes"),
    ("cluster.machines", "machine"),
    ("certificates", "files.certificates"),
    ("role.control-plane.addons", "addons"),
    ("role.etcd.quota", "etcd.quota"),
    ("role.etcd.snapshot-every", "etcd.snapshot-every"),
    ("role.etcd.snapshot-store", "etcd.snapshot-store"),
];
/// Sections with values that may be shown. Others have keys, or credentials in URLs.
const PUBLIC: [&str; 12] = [
    "network",
    "system",
    "programs",
    "cluster",
    "disk",
    "mirror",
    "install",
    "wipe",
    "volumes",
    "role.control-plane.addons",
    "role.etcd.quota",
    "role.etcd.snapshot-every",
];
/// Sections that configs have only with a setting. Each setting is one difference.
const OPTIONAL: [&str; 4] = ["programs", "system", "cluster.kubernetes", "role.control-plane.addons"];

/// One difference per line.
pub fn differences(old: &MachineConfig, new: &MachineConfig) -> Result<Vec<String>, toml::ser::Error> {
    let mut tables = [Table::try_from(old)?, Table::try_from(new)?];
    for table in &mut tables {
        let plane = table.get_mut("role").and_then(|role| role.get_mut("control-plane")?.as_table_mut());
        plane.and_then(|plane| plane.remove("manifests"));
    }
    let [before, after] = tables;
    let mut found = of_tables(before, after);
    found.extend(manifests::differences(manifests::of(old), manifests::of(new)));
    Ok(found)
}

/// Compares with the text that a machine shows, which has no secrets.
pub fn from_redacted(old: &MachineConfig, new: Table) -> Result<Vec<String>, toml::ser::Error> {
    let mut old = Table::try_from(old)?;
    redact(&mut old);
    Ok(of_tables(old, new))
}

fn of_tables(mut old: Table, mut new: Table) -> Vec<String> {
    // The header differs in every config, and the schema follows from the settings.
    for table in [&mut old, &mut new] {
        table.retain(|key, _| key != "header" && key != "schema");
    }
    let mut found = Vec::new();
    compare_tables("", &old, &new, &mut found);
    found
}

fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, found: &mut Vec<String>) {
    let is_optional = |table: &Table| !table.is_empty() && OPTIONAL.iter().any(|name| path.starts_with(name));
    let change = match (old, new) {
        _ if old == new => return,
        (Some(Value::Table(old)), Some(Value::Table(new))) => return compare_tables(path, old, new, found),
        (None, Some(Value::Table(new))) if is_optional(new) => {
            return compare_tables(path, &Table::new(), new, found);
        }
        (Some(Value::Table(old)), None) if is_optional(old) => {
            return compare_tables(path, old, &Table::new(), found);
        }
        (Some(old), Some(new)) => {
            match (named(old).zip(named(new)), shown(path, old).zip(shown(path, new))) {
                (Some((old, new)), _) => return compare_tables(path, &old, &new, found),
                (None, Some((old, new))) => format!("{old} -> {new}"),
                (None, None) => "changed".to_owned(),
            }
        }
        (None, new) => new.and_then(|new| shown(path, new)).unwrap_or_else(|| "added".to_owned()),
        (Some(old), None) => {
            shown(path, old).map_or_else(|| "removed".to_owned(), |old| format!("removed, was {old}"))
        }
    };
    let renamed =
        NAMES.iter().find_map(|(section, name)| Some(format!("{name}{}", path.strip_prefix(section)?)));
    found.push(format!("{}: {change}", renamed.as_deref().unwrap_or(path)));
}

fn compare_tables(path: &str, old: &Table, new: &Table, found: &mut Vec<String>) {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    for key in keys {
        let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        compare(&inner, old.get(key), new.get(key), found);
    }
}

/// A list of machines or registries as a table by name, so that their order does not count.
fn named(value: &Value) -> Option<Table> {
    let name = |item: &Value| Some(item.get("name").or_else(|| item.get("host"))?.as_str()?.to_owned());
    value.as_array()?.iter().map(|item| Some((name(item)?, item.clone()))).collect()
}

/// The text of a value that is no secret.
fn shown(path: &str, value: &Value) -> Option<String> {
    let is_empty = value.as_table().is_some_and(Table::is_empty);
    (PUBLIC.iter().any(|section| path.starts_with(section)) && !is_empty).then(|| value.to_string())
}
