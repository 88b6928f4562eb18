//! Which setting needs which version of a machine. The command and machines that roll back use the same table.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use Needs::{First, Ignoring, OnNodes, Schema};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    /// The first release, 35c7354, knows the setting. Never add such a row.
    First,
    /// A setting without a row. The first release refuses it, and later ones ignore it: see [`crate::newer`].
    Ignoring,
    /// A machine that ignored the setting would break.
    Schema(u32),
    /// The same, but only for machines with a kubelet.
    OnNodes(u32),
}

/// The path of a table, and keys in it. Configs leave out settings with their default value.
const SETTINGS: &[(Needs, &str, &str)] = &[
    (First, "", "schema install header network cluster api role disk log registry"),
    (First, "header", "cluster cluster-id machine role mac serial issued expires"),
    (First, "network", "addressing address resolvers time-servers"),
    (First, "network.addressing", "mode subnet gateway"),
    (First, "cluster", "endpoint pod-subnet service-subnet domain machines"),
    (First, "cluster.endpoint", "host port virtual-address"),
    (First, "cluster.machines", "name parts address labels taints"),
    (First, "cluster.machines.labels", ANY),
    (First, "api", "ca certificate key"),
    (First, "role", "lb etcd control-plane worker"),
    (First, "role.lb", "kubernetes-ca"),
    (First, "role.etcd", "ca client-ca cluster-token snapshot-every member-since snapshot-store"),
    (First, "role.etcd.ca", AUTHORITY),
    (First, "role.etcd.snapshot-store", "url region access-key secret-key ca"),
    (
        First,
        "role.control-plane",
        "kubernetes-ca front-proxy-ca etcd-ca etcd-client-ca service-account-key service-account-public-key encryption-key \
         bootstrap-token node-tokens",
    ),
    (First, "role.control-plane.kubernetes-ca", AUTHORITY),
    (First, "role.control-plane.front-proxy-ca", AUTHORITY),
    (First, "role.control-plane.etcd-client-ca", AUTHORITY),
    (First, "role.control-plane.encryption-key", "number secret"),
    (First, "role.control-plane.node-tokens", ANY),
    (First, "role.worker", "kubernetes-ca bootstrap-token"),
    (First, "disk", "path serial model size"),
    (First, "log", "forward ca"),
    (First, "registry", "host mirrors ca credentials"),
    (First, "registry.credentials", "username password"),
    (OnNodes(2), "cluster.kubernetes", "network-plugin kube-proxy"),
    (Schema(3), "network", "link routes extra"),
    (Schema(3), "cluster.machines", "extra"),
    (OnNodes(4), "cluster.kubernetes", "vxlan-port"),
    (Schema(5), "", "volumes mirror disk-recovery"),
    (Schema(5), "header", "pool"),
    (Schema(5), "cluster", "workers pools"),
    (Schema(5), "network", "ipv6"),
    (OnNodes(5), "cluster", "node-prefix more-services"),
    (OnNodes(5), "system", "platform"),
    // With more than a minute, the kubelet of an older machine would not stop its pods at all.
    (OnNodes(6), "programs.config.kubelet", "shutdownGracePeriod"),
];
const AUTHORITY: &str = "certificate key trust-bundle";
/// For tables with names as keys.
const ANY: &str = "*";

/// The version of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    FirstRelease,
    UpToSchema(u32),
}

/// The lowest schema with which no machine ignores a setting that it needs.
#[must_use]
pub fn oldest(config: &Table) -> u32 {
    later_settings(config).into_values().max().unwrap_or(1)
}

/// The settings that keep a machine from using the config.
#[must_use]
pub fn refused_by(reader: Reader, config: &Table) -> BTreeSet<String> {
    let mut settings = later_settings(config);
    if let Reader::UpToSchema(newest) = reader {
        settings.retain(|_, schema| *schema > newest);
    }
    settings.into_keys().collect()
}

/// The settings that the first release lacks, each with its schema.
fn later_settings(config: &Table) -> BTreeMap<String, u32> {
    let has = |part: &str| config.get("role").is_some_and(|role| role.get(part).is_some());
    let mut found = BTreeMap::new();
    search("", config, has("control-plane") || has("worker"), &mut found);
    found
}

fn search(path: &str, table: &Table, is_node: bool, found: &mut BTreeMap<String, u32>) {
    let rows: Vec<_> = SETTINGS.iter().filter(|(_, table, _)| *table == path).collect();
    // The keys of other tables are as old as the table.
    let leads_to_rows = SETTINGS.iter().any(|(_, table, _)| table.starts_with(path));
    for (key, value) in table.iter().filter(|_| leads_to_rows) {
        let inner = || if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        let row = rows.iter().find(|(.., keys)| *keys == ANY || keys.split(' ').any(|known| known == key));
        let schema = match row.map_or(Ignoring, |(needs, ..)| *needs) {
            First => None,
            Schema(schema) => Some(schema),
            OnNodes(schema) if is_node => Some(schema),
            OnNodes(_) | Ignoring => Some(1),
        };
        found.extend(schema.filter(|_| !rows.is_empty()).map(|schema| (inner(), schema)));
        let tables = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        tables.iter().filter_map(Value::as_table).for_each(|table| search(&inner(), table, is_node, found));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_needs_the_schema_of_its_newest_necessary_setting() {
        for (text, schema) in [
            ("wipe = true", 1),
            ("cluster.kubernetes.kube-proxy = false\nrole.lb = {}", 1),
            ("cluster.kubernetes.kube-proxy = false\nrole.worker = {}", 2),
            ("cluster.machines = [{}, { extra = [] }]", 3),
            ("network.routes = []\ncluster.kubernetes.vxlan-port = 1\nrole.control-plane = {}", 4),
            ("cluster.workers = []", 5),
            ("programs.config.kubelet.maxPods = 9\nrole.worker = {}", 1),
            ("programs.config.kubelet.shutdownGracePeriod = '5m'\nrole.worker = {}", crate::machine::SCHEMA),
        ] {
            assert_eq!(oldest(&text.parse().unwrap()), schema, "{text}");
        }
    }

    #[test]
    fn only_the_settings_that_block_a_version_are_named() {
        let config =
            "install = true\nwipe = true\nnetwork.routes = []\ncluster.workers = []".parse().unwrap();
        let refused = |reader| Vec::from_iter(refused_by(reader, &config)).join(" ");
        assert_eq!(refused(Reader::FirstRelease), "cluster.workers network.routes wipe");
        assert_eq!(refused(Reader::UpToSchema(3)), "cluster.workers");
        assert_eq!(refused(Reader::UpToSchema(5)), "");
    }
}
