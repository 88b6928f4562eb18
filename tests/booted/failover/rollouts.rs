//! Changes of all machines of a highly available cluster, while clients read and write.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::changes::{change, describe};
use e2e::cli;
use e2e::cluster::Cluster;
use e2e::failover::machine_up;
use e2e::outage::Gaps;
use serde_json::Value;

/// How often etcd has started on the members that are left.
fn starts(cluster: &Cluster) -> Result<Vec<Value>> {
    let client = Client::admin(&cluster.files());
    let starts = |machine| {
        let services = client.reply(machine, &["services"])?;
        let services = services["services"].as_array().context("reading the services")?;
        let etcd = services.iter().find(|service| service["name"] == "etcd").context("finding etcd")?;
        Ok(etcd["starts"].clone())
    };
    ["etcd1", "etcd3"].into_iter().map(starts).collect()
}

pub fn lost_member(cluster: &Cluster) -> Result<()> {
    let before = starts(cluster)?;
    cluster.power("kill", "etcd2")?;
    let refused = change(cluster, &["rotate", "ca"]).unwrap_or_else(|error| format!("{error:#}"));
    ensure!(refused.contains("etcd could lose its quorum by a restart of etcd1"), "{refused}");

    let plan = fs::read_to_string(cluster.files().join("cluster.toml")).context("reading cluster.toml")?;
    describe(cluster, &plan.replacen("name = \"w1\"\n", "name = \"w1\"\nlabels = { disk = \"ssd\" }\n", 1))?;
    let files = cluster.files();
    let apply = ["cluster", "apply", &*files.to_string_lossy()].map(str::to_owned);
    let mut text = String::new();
    let gaps = Gaps::during(cluster, || {
        let output = cli::attempt(&apply)?;
        text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(!output.status.success(), "{text}");
        Ok(())
    })?;
    ensure!(text.contains("w1: uses config") && text.contains("cp3: uses config"), "{text}");
    ensure!(text.contains("etcd1: keeps its old config for now: etcd2 is not healthy"), "{text}");
    ensure!(starts(cluster)? == before, "another member has restarted");
    gaps.check("a label changed without one member of etcd")?;

    cluster.power("start", "etcd2")?;
    machine_up(cluster, "etcd2")?;
    let text = change(cluster, &["apply"])?;
    ensure!(text.contains("etcd1: uses config"), "{text}");
    describe(cluster, &plan)?;
    change(cluster, &["apply"]).map(drop)
}

pub fn all_machines(cluster: &Cluster) -> Result<()> {
    let rotated = Gaps::during(cluster, || change(cluster, &["rotate", "ca"]).map(drop))?;
    rotated.check("all machines trust new CAs")?;
    let files = cluster.files();
    let reboot = ["--cluster", &*files.to_string_lossy(), "--parallel", "2"];
    let rebooted = Gaps::during(cluster, || {
        let text = cli::run([&["reboot", "--all"][..], &reboot].concat())?;
        ensure!(text.matches("has rebooted in").count() == 10, "{text}");
        Ok(())
    })?;
    rebooted.check("all machines rebooted")
}
