//! Services that wait for something outside their control have no start timeout; all others have one.
#![allow(clippy::unwrap_used, reason = "helpers of tests, too")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use machine_config::service::{ServiceSpec, Table, layout};

/// Services without a start timeout, and what they may wait for.
const WITHOUT_TIMEOUT: [(&str, &str); 22] = [
    ("clock", "a time server"),
    ("cluster", "the API server"),
    ("config", "a config disk"),
    ("devices", "slow disk controllers"),
    ("early-network", "the service storage"),
    ("enrol", "an operator who approves the machine"),
    ("etcd", "a quorum"),
    ("etcd-volume", "a disk, or its repair"),
    ("image-seed", "a slow disk"),
    ("install", "a slow disk"),
    ("kube-apiserver", "etcd"),
    ("member", "an operator, or room in its pool"),
    ("node-volumes", "a disk, or its repair"),
    ("nvidia-cdi", "many GPUs"),
    ("reenrol", "an operator who enrols the machine"),
    ("storage", "a disk, or its repair"),
    ("unlock", "the service storage"),
    ("wait-api", "the API server"),
    ("wait-etcd", "etcd"),
    ("wait-identity", "the signer of the kubelet's certificate"),
    ("wait-turn", "the controllers"),
    ("zfs-import", "a large pool"),
];

fn table() -> Table {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../profiles/services");
    let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let specs: Vec<ServiceSpec> =
        files.map(|path| toml::from_str(&fs::read_to_string(path).unwrap()).unwrap()).collect();
    layout(&specs).unwrap()
}

#[test]
fn only_services_that_wait_for_others_have_no_start_timeout() {
    let reasons = BTreeMap::from(WITHOUT_TIMEOUT);
    for unit in table().units {
        assert_eq!(unit.start_timeout.is_none(), reasons.contains_key(unit.name.as_str()), "{}", unit.name);
    }
}

#[test]
fn probes_have_no_start_timeout() {
    for unit in table().units {
        let is_probe = unit.exec.get(1).is_some_and(|argument| argument == "probe");
        assert!(!is_probe || unit.start_timeout.is_none(), "{}", unit.name);
    }
}
