//! Checks the privileges of all services, and that profiles/rights.md lists them.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers of tests, too")]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use machine_config::service::{DirectoryMode, ServiceSpec, SystemCalls, Table, Unit, layout};

fn profiles() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../profiles")
}

fn specs() -> BTreeMap<String, ServiceSpec> {
    let files = fs::read_dir(profiles().join("services")).unwrap().map(|entry| entry.unwrap().path());
    let specs = files.map(|path| {
        let spec: ServiceSpec = toml::from_str(&fs::read_to_string(&path).unwrap()).expect("a spec");
        (spec.name.to_string(), spec)
    });
    specs.collect()
}

fn table() -> Table {
    layout(&specs().into_values().collect::<Vec<_>>()).unwrap()
}

fn names(units: &[Unit], is: impl Fn(&Unit) -> bool) -> Vec<&str> {
    let mut names: Vec<&str> = units.iter().filter(|unit| is(unit)).map(|unit| unit.name.as_str()).collect();
    names.sort_unstable();
    names
}

#[test]
fn services_that_run_as_root_are_listed_with_a_reason() {
    let root = [
        "containerd",
        "debug",
        "disks",
        "etcd-volume",
        "image-seed",
        "initiator",
        "install",
        "iscsid",
        "kernel-settings",
        "kexec",
        "kubelet",
        "lvm",
        "multipathd",
        "node-volumes",
        "nvidia-cdi",
        "open-vm-tools",
        "qemu-guest-agent",
        "storage",
        "udev",
        "udev-trigger",
        "update",
        "zfs-import",
    ];
    assert_eq!(names(&table().units, |unit| unit.user.is_none()), root);
    for (name, spec) in specs() {
        assert_eq!(spec.user.is_none(), spec.root_because.is_some(), "{name}");
    }
}

#[test]
fn every_service_has_its_own_user() {
    let mut users: BTreeMap<u32, String> = BTreeMap::new();
    // It is the network agent before STATE is mounted, and ends before that service starts.
    assert!(
        specs().into_iter().any(|(name, spec)| name == "network"
            && spec.milestones.iter().any(|it| it.as_str() == "early-network"))
    );
    for unit in table().units.into_iter().filter(|unit| unit.name.as_str() != "early-network") {
        if let Some(user) = unit.user {
            let other = users.insert(user, unit.name.to_string());
            assert_eq!(other, None, "{} has the same user", unit.name);
        }
    }
}

#[test]
fn only_services_that_run_containers_run_without_a_sandbox() {
    let table = table();
    let units = &table.units;
    assert_eq!(names(units, |unit| unit.sandbox.privileged), ["containerd", "debug", "kexec", "kubelet"]);
    let sandboxed = |unit: &Unit| !unit.sandbox.privileged;
    assert_eq!(
        names(units, |unit| sandboxed(unit) && !unit.sandbox.private_tmp),
        ["disks", "etcd-volume", "iscsid", "node-volumes", "storage", "zfs-import"]
    );
    let calls = |calls| move |unit: &Unit| unit.sandbox.system_calls.contains(&calls);
    assert_eq!(names(units, calls(SystemCalls::Clock)), ["clock"]);
    assert_eq!(names(units, calls(SystemCalls::HostName)), ["host-name"]);
    assert_eq!(names(units, calls(SystemCalls::Modules)), ["devices", "kernel-settings", "storage"]);
    assert_eq!(
        names(units, calls(SystemCalls::Mounts)),
        ["etcd-volume", "install", "node-volumes", "storage", "zfs-import"]
    );
}

fn markdown() -> String {
    let mut text = "| service | user | groups | capabilities | system calls | own directories | why root |\n\
         |---|---|---|---|---|---|---|\n"
        .to_owned();
    let table = table();
    for (name, spec) in specs() {
        let unit = table.units.iter().find(|unit| unit.name == spec.name).unwrap();
        let join = |words: Vec<String>| words.join(", ");
        let word = |value: toml::Value| value.as_str().unwrap_or_default().to_owned();
        let groups = join(unit.groups.iter().map(|group| group.name().to_owned()).collect());
        let capabilities = unit.sandbox.capabilities.iter().map(|held| toml::Value::try_from(held).unwrap());
        let calls = unit.sandbox.system_calls.iter().map(|held| toml::Value::try_from(held).unwrap());
        let (capabilities, calls) = match unit.sandbox.privileged {
            true => ("all".to_owned(), "all".to_owned()),
            false => (join(capabilities.map(word).collect()), join(calls.map(word).collect())),
        };
        let directory = |(path, mode): &(String, DirectoryMode)| match mode {
            DirectoryMode::Private => path.clone(),
            DirectoryMode::Readable => format!("{path} (readable)"),
        };
        let directories = join(unit.directories.iter().map(directory).collect());
        let user = unit.user.map_or_else(|| "root".to_owned(), |user| user.to_string());
        let because = spec.root_because.as_deref().unwrap_or_default();
        let _ = writeln!(
            text,
            "| {name} | {user} | {groups} | {capabilities} | {calls} | {directories} | {because} |"
        );
    }
    text
}

#[test]
fn the_list_of_privileges_is_up_to_date() {
    let path = profiles().join("rights.md");
    let table = markdown();
    let is_listed = fs::read_to_string(&path).unwrap().contains(&table);
    assert!(is_listed, "{} must contain:\n{table}", path.display());
}
