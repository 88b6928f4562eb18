//! `rollback --all` after an upgrade that has gone wrong. The suite `minor-versions` has a real new minor version.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::checkout::another_version;
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::rolling_upgrade::{TIMEOUT, boot_without_pods, updates, upgrade};
use e2e::site_tools::output;
use e2e::{diary, expect, wait};
use serde_json::{Value, json};

const ROLES: [&str; 2] = ["single", "worker"];
const LEASE: [&str; 3] = ["lease", "slipway-upgrade", "--namespace=kube-system"];

pub fn test() -> Result<()> {
    let (directory, description) = (tempfile::tempdir()?, diary::description());
    let without_w2 = description.rsplit_once("[[machine]]").unwrap_or_default().0;
    let cluster = &boot_without_pods(directory.path(), without_w2, &ROLES)?.0;
    let client = &Client::admin(&cluster.files());
    let versions = || {
        anyhow::Ok(Vec::from_iter(
            client.results(&["version"])?.iter().map(|it| it["reply"]["slipway"].clone()),
        ))
    };
    let (old, updates) = (versions()?, updates(directory.path(), "second", &ROLES, another_version)?);
    for has_api in [true, false] {
        cli::run(upgrade(cluster, &updates))?;
        ensure!(versions()? != old);
        let snapshot = text(&directory.path().join(format!("{has_api}.db")));
        record_as_minor(cluster, client, &snapshot)?;
        cluster.kubectl(&["create", "secret", "generic", "lost"])?;
        let mut problems = Vec::new();
        if has_api {
            problems.extend(upgrader_drains_nothing(cluster, client).err());
            break_kubelet(cluster, client)?;
        } else {
            client.reply("s1", &["services", "stop", "etcd"])?;
        }
        problems.extend(client.text(&["rollback", "--all", "--yes", "--snapshot", &snapshot]).err());
        ensure!(problems.is_empty(), "{problems:?}");
        ensure!(versions()? == old);
        expect::error(cluster.get(&["secret", "lost"]), "NotFound")?;
        ensure!(
            client.text(&["rollback", "--all"])?.contains("no machine runs a version of the last upgrade")
        );
    }
    Ok(())
}

/// Gives the record of the upgrade a snapshot, as a new minor version does.
fn record_as_minor(cluster: &Cluster, client: &Client, snapshot: &str) -> Result<()> {
    client.text(&["etcd", "snapshot", snapshot])?;
    let fingerprint =
        output(Command::new("sh").args(["-c", r#"tail -c 32 "$0" | sha256sum | head -c 64"#, snapshot]))?;
    let lease = cluster.get(&LEASE)?;
    let mut record: Value = serde_json::from_str(
        lease["metadata"]["annotations"]["slipway-last-upgrade"].as_str().unwrap_or_default(),
    )?;
    record["raises-kubernetes"] = true.into();
    record["snapshot"] =
        json!({ "time": jiff::Timestamp::now(), "operator": "ann", "fingerprint": fingerprint });
    let copy = cluster.files().join("snapshots/last-upgrade.json");
    if copy.exists() {
        fs::write(copy, record.to_string())?;
    }
    cluster
        .kubectl(
            &[&["annotate", "--overwrite"], &LEASE[..], &[&format!("slipway-last-upgrade={record}")]]
                .concat(),
        )
        .map(drop)
}

fn upgrader_drains_nothing(cluster: &Cluster, client: &Client) -> Result<()> {
    let place = r#"--overrides={"spec":{"nodeName":"w1"}}"#;
    cluster.kubectl(&["run", "stays", "--image=slipway.local/http-echo:1", place])?;
    client.text(&["cluster", "client", "job", "--role=upgrader"])?;
    for command in [&["reboot", "--all"], &["rollback", "--node=w1"]] {
        let refusal = client.with_identity("job").text(command);
        cluster.get(&["pod", "stays"])?;
        expect::error(refusal, "this needs the role admin, and job is upgrader")?;
    }
    Ok(())
}

/// The Node stays Ready for a while, although it can stop no pod.
fn break_kubelet(cluster: &Cluster, client: &Client) -> Result<()> {
    cluster.node_ready("w1", TIMEOUT)?;
    client.reply("w1", &["services", "stop", "containerd"])?;
    client.attempt(&["services", "signal", "kubelet", "kill", "--node=w1"])?;
    wait::until("w1 is not healthy", TIMEOUT, || {
        let status = client.reply("w1", &["status"])?;
        ensure!(status["waiting_for"].to_string().contains("kubelet"), "{status}");
        Ok(())
    })
}
