//! Changes that lose nothing: manifests, a second operator's directory, keys and snapshots.
//!
//! Most tests share a cluster on one machine.

mod git_workflow;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::changes::{change, describe};
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::manifests::{self, FILE};
use e2e::upgrade::{self, Keys};
use e2e::wait::{self, TIMEOUT};
use e2e::{expect, shared};
use libtest_mimic::Trial;
use serde_json::{Value, json};

const SINGLE: &str = include_str!("../../../profiles/examples/single.toml");
const OBJECTS: &str = include_str!("changes.yaml");
/// The API server refuses the port. Another client has a Service of this name.
const REFUSED: &str =
    "---\n{apiVersion: v1, kind: Service, metadata: {name: helm}, spec: {ports: [{port: 0}]}}\n";

pub fn trials() -> Vec<Trial> {
    let boot = || manifests::boot_with(SINGLE, OBJECTS);
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("changes::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("manifests_that_kubectl_takes_are_applied", as_kubectl),
        trial("a_new_api_version_keeps_the_object", new_version),
        trial("a_refused_object_is_reported_and_changes_no_other_one", refused_object),
        trial("an_older_copy_of_the_directory_is_refused", older_copy),
        trial("one_eviction_limit_keeps_the_others", eviction),
        trial("a_key_that_machines_do_not_trust_signs_nothing", wrong_key),
        trial("a_snapshot_restores_after_all_cas_were_replaced", after_new_cas),
        trial("a_snapshot_restores_after_the_key_of_its_secrets_was_replaced", restored),
        shared::alone("changes::a_new_endpoint_is_applied_with_the_lock", new_endpoint),
        shared::alone("changes::the_signing_key_is_replaced_as_the_docs_say", signing_key),
        shared::alone("changes::two_clones_follow_the_docs_on_git", git_workflow::test),
    ]
}

fn apply(cluster: &Cluster, objects: &str) -> Result<String> {
    fs::write(cluster.files().join(FILE), objects).context("editing a manifest")?;
    change(cluster, &["apply"])
}

fn refusal(outcome: Result<String>) -> Result<String> {
    Ok(format!("{:#}", outcome.err().context("the command has succeeded")?))
}

fn description(cluster: &Cluster) -> Result<String> {
    fs::read_to_string(cluster.files().join("cluster.toml")).context("reading cluster.toml")
}

/// A second operator's copy of the cluster's directory.
struct Copy(tempfile::TempDir);

impl Copy {
    fn of(cluster: &Cluster) -> Result<Self> {
        let copy = Self(tempfile::tempdir()?);
        Self::files(&cluster.files(), copy.0.path()).map(|()| copy)
    }

    /// Puts the copy in the place of the directory, because a lab knows its cluster by the path.
    fn restore(&self, cluster: &Cluster) -> Result<()> {
        Self::files(self.0.path(), &cluster.files())
    }

    fn files(from: &Path, to: &Path) -> Result<()> {
        let status =
            Command::new("cp").args(["--archive", "--no-target-directory"]).args([from, to]).status()?;
        ensure!(status.success(), "cp ended with {status}");
        Ok(())
    }
}

fn new_endpoint() -> Result<()> {
    let cluster = Cluster::boot(SINGLE)?;
    describe(&cluster, &format!("endpoint = {{ virtual-address = '10.77.0.100' }}\n{SINGLE}"))?;
    let output = cli::attempt(["cluster", "apply", &text(&cluster.files())])?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !printed.contains("lock"), "{printed}");
    let lease = cluster.get(&["lease", "slipway-upgrade", "--namespace=kube-system"])?;
    ensure!(lease["spec"]["renewTime"].is_string(), "the lock was never taken: {lease}");
    cluster.node_ready("s1", TIMEOUT).map(drop)
}

fn as_kubectl(cluster: &Cluster) -> Result<()> {
    apply(cluster, OBJECTS)?;
    let settings = cluster.get(&["configmap", "settings"])?;
    ensure!(settings["metadata"]["labels"]["app"] == "last", "{settings}");
    ensure!(settings["data"]["control"] == "\u{7f}\u{85}", "{settings}");
    let pod = cluster.get(&["deployment", "twice"])?["spec"]["template"]["spec"].take();
    ensure!(pod["containers"][0]["env"] == json!([{ "name": "LEVEL", "value": "debug" }]), "{pod}");
    let dns = cluster.get(&["configmap", "coredns", "--namespace=kube-system"])?;
    ensure!(dns["data"]["own"] == "kept" && dns["data"]["Corefile"].is_string(), "{dns}");
    Ok(())
}

fn new_version(cluster: &Cluster) -> Result<()> {
    apply(cluster, OBJECTS)?;
    let uid = || anyhow::Ok(cluster.get(&["database", "shop"])?["metadata"]["uid"].take());
    let before = uid()?;
    let printed = apply(cluster, &OBJECTS.replace("test.example/v1beta1", "test.example/v1"))?;
    ensure!(printed.contains("s1: manifests: changes Database shop"), "{printed}");
    ensure!(uid()? == before, "the object was created again");
    Ok(())
}

fn refused_object(cluster: &Cluster) -> Result<()> {
    const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
    apply(cluster, &format!("{OBJECTS}---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: old}}}}"))?;
    cluster.kubectl(&["create", "service", "clusterip", "helm", "--tcp=80"])?;
    cluster.kubectl(&["scale", "deployment/twice", "--replicas=1"])?;
    cluster.kubectl(&[
        "annotate",
        "--overwrite",
        "storageclass/local-path",
        &format!("{DEFAULT_CLASS}=false"),
    ])?;
    let version = || anyhow::Ok(cluster.get(&["configmap", "settings"])?["data"]["version"].take());

    let second = OBJECTS.replace(r#"version: "1""#, r#"version: "2""#);
    let printed = refusal(apply(cluster, &format!("{second}{REFUSED}")))?;
    ensure!(printed.contains("services/helm") && printed.contains("Invalid value"), "{printed}");
    ensure!(version()? == "2", "the other change is missing");
    cluster.get(&["configmap", "old"])?;

    apply(cluster, OBJECTS)?;
    ensure!(version()? == "1", "the old file has not undone the change");
    expect::error(cluster.get(&["configmap", "old"]), r#"configmaps "old" not found"#)?;
    cluster.get(&["service", "helm"])?;
    ensure!(cluster.get(&["deployment", "twice"])?["spec"]["replicas"] == 1, "a change of kubectl is undone");
    let class = cluster.get(&["storageclass", "local-path"])?;
    ensure!(class["metadata"]["annotations"][DEFAULT_CLASS] == "false", "{class}");
    Ok(())
}

fn older_copy(cluster: &Cluster) -> Result<()> {
    let (older, before) = (Copy::of(cluster)?, description(cluster)?);
    // kubectl writes the file as YAML.
    let kubeconfig = text(&cluster.files().join("admin.kubeconfig"));
    cluster.kubectl(&[
        "--kubeconfig",
        &kubeconfig,
        "config",
        "set-context",
        "--current",
        "--namespace=shop",
    ])?;
    describe(cluster, &format!("{before}zone = \"newer\"\n"))?;
    change(cluster, &["apply"])?;

    older.restore(cluster)?;
    let status = Client::admin(&cluster.files()).text(&["status"])?;
    ensure!(status.contains("this directory is behind"), "{status}");
    describe(cluster, &format!("{before}zone = \"older\"\n"))?;
    let config = || fs::read(cluster.files().join("machines/s1.slipway"));
    let unchanged = config()?;
    let printed = refusal(change(cluster, &["apply"]))?;
    // Operators have names such as ann@laptop.
    for expected in ["is behind the cluster", "@", "newer", "--overwrite"] {
        ensure!(printed.contains(expected), "{printed}");
    }
    ensure!(config()? == unchanged, "the refused command has written a config");
    describe(cluster, &before)?;
    let printed = change(cluster, &["apply", "--overwrite"])?;
    ensure!(printed.contains("s1: uses config"), "{printed}");
    Ok(())
}

fn eviction(cluster: &Cluster) -> Result<()> {
    let before = description(cluster)?;
    let setting = "[config.kubelet]\nevictionHard = { 'memory.available' = '200Mi' }\n\n[[machine]]";
    describe(cluster, &before.replacen("[[machine]]", setting, 1))?;
    change(cluster, &["apply"])?;
    wait::until("the kubelet has all limits", TIMEOUT, || {
        let config: Value =
            serde_json::from_str(&cluster.kubectl(&["get", "--raw", "/api/v1/nodes/s1/proxy/configz"])?)?;
        let limits = &config["kubeletconfig"]["evictionHard"];
        ensure!(limits["memory.available"] == "200Mi" && limits["nodefs.available"] == "10%", "{limits}");
        Ok(())
    })
}

fn wrong_key(cluster: &Cluster) -> Result<()> {
    let keys = tempfile::tempdir()?;
    let other = Keys::of(&[&text(&keys.path().join("keys"))])?;
    let config = || fs::read(cluster.files().join("machines/s1.slipway"));
    let before = config()?;
    let printed = refusal(change(cluster, &["renew", "--key", &other.secret]))?;
    ensure!(printed.contains("s1 does not accept the key") && config()? == before, "{printed}");
    Ok(())
}

fn after_new_cas(cluster: &Cluster) -> Result<()> {
    let (client, snapshot) = (Client::admin(&cluster.files()), text(&cluster.files().join("old-cas.db")));
    cluster.kubectl(&["create", "secret", "generic", "older", "--from-literal=text=marker"])?;
    client.text(&["etcd", "snapshot", &snapshot])?;
    change(cluster, &["rotate", "ca"])?;
    // Skips the seven minutes for pods.
    let secrets = cluster.files().join("secrets.toml");
    let mut table: toml::Table = fs::read_to_string(&secrets)?.parse()?;
    table.remove("pods-need-old-cas-until");
    fs::write(&secrets, table.to_string())?;
    change(cluster, &["rotate", "ca"])?;
    change(cluster, &["rotate", "service-account", "--now"])?;
    client.text(&["etcd", "restore", &snapshot])?;
    ensure!(cluster.get(&["secret", "older"])?["data"]["text"] == "bWFya2Vy", "the Secret has changed");
    // Its pod needs the new CA and a new token.
    cluster.kubectl(&["rollout", "restart", "deployment/coredns", "--namespace=kube-system"])?;
    cluster
        .kubectl(&["rollout", "status", "deployment/coredns", "--namespace=kube-system", "--timeout=5m"])
        .map(drop)
}

fn restored(cluster: &Cluster) -> Result<()> {
    let (client, older) = (Client::admin(&cluster.files()), Copy::of(cluster)?);
    let snapshots = tempfile::tempdir()?;
    let snapshot = text(&snapshots.path().join("before.db"));
    cluster.kubectl(&["create", "secret", "generic", "kept", "--from-literal=text=marker"])?;
    client.text(&["etcd", "snapshot", &snapshot])?;
    change(cluster, &["rotate", "encryption"])?;
    cluster.kubectl(&["delete", "secret", "kept"])?;

    let newer = Copy::of(cluster)?;
    older.restore(cluster)?;
    let printed = refusal(change(cluster, &["apply", "--overwrite"]));
    newer.restore(cluster)?;
    ensure!(printed?.contains("a key for Secrets that secrets.toml lacks"), "the old key came back");

    let verify = ["etcd", "verify", &snapshot, "--driver", &cli::driver(), "--json"];
    let contents: Value = serde_json::from_str(client.text(&verify)?.lines().last().unwrap_or_default())?;
    let objects = &contents["objects"];
    ensure!(objects["secrets"].as_u64() >= Some(1) && objects["databases.test.example"] == 1, "{contents}");
    ensure!(objects["nodes"].as_u64() >= Some(1), "{contents}");
    expect::error(cluster.get(&["secret", "kept"]), r#"secrets "kept" not found"#)?;

    client.text(&["etcd", "restore", &snapshot])?;
    // `marker` in base64.
    ensure!(cluster.get(&["secret", "kept"])?["data"]["text"] == "bWFya2Vy", "the Secret has changed");
    wait::until("the restored Secrets have the new key", TIMEOUT, || {
        let record = cluster.get(&["configmap", "slipway-encryption", "--namespace=kube-system"])?;
        ensure!(record["data"]["s1"] == "2", "{record}");
        Ok(())
    })?;

    // Earlier releases dropped the old key.
    let secrets = cluster.files().join("secrets.toml");
    let mut table: toml::Table = fs::read_to_string(&secrets)?.parse()?;
    table["encryption-key"].as_array_mut().context("there is only one key")?.truncate(1);
    fs::write(&secrets, table.to_string())?;
    change(cluster, &["apply"])?;
    for command in [&["etcd", "restore", &snapshot][..], &verify] {
        let printed = refusal(client.text(command))?;
        ensure!(printed.contains("need key 1"), "{printed}");
    }
    Ok(())
}

fn signing_key() -> Result<()> {
    let setup = upgrade::setup("e2e-new-key", &[])?;
    let _machine = upgrade::boot(&setup)?;
    let (old, new) = (Keys::of(&[])?, Keys::of(&[&text(&setup.path("keys"))])?);
    upgrade::upgrade(&setup, &upgrade::build(&setup, "both", &old, &[&old, &new], &[])?)?;
    cli::run(["cluster", "renew", &text(&setup.path("cluster")), "--key", &new.secret])?;
    upgrade::upgrade(&setup, &upgrade::build(&setup, "new", &new, &[&new], &[])?)?;
    let status = setup.client().reply("lb1", &["status"])?;
    ensure!(status["config_serial"] == 2, "{status}");
    Ok(())
}
