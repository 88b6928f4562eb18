//! Lost, removed and added etcd members and restored snapshots, on a cluster with three members.
//!
//! The tests share the cluster and run in order.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use e2e::api::Client;
use e2e::changes::{self, change};
use e2e::cluster::Cluster;
use e2e::disks::wipe;
use e2e::etcd::{create, exists, members_ready};
use e2e::outage::Gaps;
use e2e::snapshot_store::SnapshotStore;
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, shared};
use libtest_mimic::{Failed, Trial};
use serde_json::Value;

const MEMBERS: [&str; 3] = ["etcd1", "etcd2", "etcd3"];
/// `PORT` is that of the store.
const PLAN: &str = r#"
name = "etcd"

[etcd]
quota = "64 MiB"
snapshot-store = { url = "http://10.77.0.1:PORT/backups/e2e", access-key = "tester", secret-key = "secret" }

[network]
machines = "10.77.0.0/24"
gateway = "10.77.0.1"
resolvers = ["10.77.0.1"]
time-servers = ["10.77.0.1"]

[[machine]]
name = "etcd1"
role = "etcd"
address = "10.77.0.21"

[[machine]]
name = "etcd2"
role = "etcd"
address = "10.77.0.22"

[[machine]]
name = "etcd3"
role = "etcd"
address = "10.77.0.23"

[[machine]]
name = "cp1"
role = "control-plane"
address = "10.77.0.31"
"#;

struct EtcdCluster {
    cluster: Cluster,
    store: SnapshotStore,
}

fn on_cluster(test: fn(&EtcdCluster) -> Result<()>) -> Result<(), Failed> {
    let boot = || {
        let store = SnapshotStore::start()?;
        let port = store.port.to_string();
        let options = ["--driver", &cli::driver(), "--publish", &port];
        Ok(EtcdCluster { cluster: Cluster::boot_with(&PLAN.replace("PORT", &port), &options)?, store })
    };
    shared::run(module_path!(), boot, test)
}

pub fn trials() -> Vec<Trial> {
    vec![
        Trial::test("lifecycle::etcd::a_wiped_etcd_member_rejoins_with_the_data_of_the_others", || {
            on_cluster(|shared| wiped_member(&shared.cluster))
        }),
        Trial::test("lifecycle::etcd::a_full_etcd_is_repaired_with_the_steps_of_slipway_status", || {
            on_cluster(|shared| full(&shared.cluster))
        }),
        Trial::test("lifecycle::etcd::etcd_members_leave_and_join_while_a_client_reads_and_writes", || {
            on_cluster(|shared| changed_members(&shared.cluster))
        }),
        Trial::test("lifecycle::etcd::the_leaders_snapshots_are_copied_to_the_store", || {
            on_cluster(copied_snapshot)
        }),
        Trial::test("lifecycle::etcd::a_snapshot_restores_an_etcd_cluster_without_a_quorum", || {
            on_cluster(|shared| restored_snapshot(&shared.cluster))
        }),
    ]
}

fn wiped_member(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    members_ready(&client, &MEMBERS)?;
    create(cluster, "before")?;
    let id = |member: &str| -> Result<Value> {
        Ok(client.reply(member, &["etcd", "status"])?["member"]["id"].clone())
    };
    let old = id("etcd2")?;
    wipe(cluster, "etcd2")?;
    create(cluster, "meanwhile")?;
    cluster.power("start", "etcd2")?;
    members_ready(&client, &MEMBERS)?;
    ensure!(id("etcd2")? != old, "the member has its old ID, but not its votes");
    // Without etcd1, the new member is needed for the quorum.
    cluster.power("kill", "etcd1")?;
    create(cluster, "after")?;
    for name in ["before", "meanwhile", "after"] {
        ensure!(exists(cluster, name)?, "ConfigMap {name} is lost");
    }
    cluster.power("start", "etcd1")?;
    members_ready(&client, &MEMBERS)
}

fn full(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    members_ready(&client, &MEMBERS)?;
    let names = fill(cluster)?;
    let alarm =
        "etcd is full and refuses writes: run `slipway etcd defrag`. If etcd stays full, delete objects";
    let alarms = || -> Result<Vec<String>> {
        let replies = client.results(&["etcd", "status"])?;
        Ok(replies.iter().map(|reply| reply["reply"]["member"]["alarms"].to_string()).collect())
    };
    ensure!(alarms()?.iter().all(|alarms| alarms.contains(alarm)), "{:?}", alarms()?);
    wait::until("slipway status shows the steps", TIMEOUT, || {
        let status = client.attempt(&["status"])?;
        let text = String::from_utf8_lossy(&status.stdout).into_owned();
        ensure!(text.contains("run `slipway etcd defrag`"), "{text}");
        Ok(())
    })?;
    // The first run succeeds only if old revisions needed the space.
    if let Err(error) = client.text(&["etcd", "defrag"]) {
        ensure!(error.to_string().contains("the alarm is still on"), "{error:#}");
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    cluster.kubectl(&[&["delete", "configmap"], &*names].concat())?;
    client.text(&["etcd", "defrag"])?;
    ensure!(alarms()?.iter().all(|alarms| alarms == "[]"), "{:?}", alarms()?);
    create(cluster, "after-repair")
}

/// Creates large objects until etcd refuses more. Returns their names.
fn fill(cluster: &Cluster) -> Result<Vec<String>> {
    let file = cluster.files().join("large");
    fs::write(&file, "x".repeat(1_000_000)).context("writing a large file")?;
    let from = format!("--from-file={}", file.display());
    let mut names = Vec::new();
    for n in 0..100 {
        let name = format!("large-{n}");
        match cluster.kubectl(&["create", "configmap", &name, &from]) {
            Err(error) if format!("{error:#}").contains("database space exceeded") => return Ok(names),
            // A request that has timed out may have succeeded.
            Err(_) if !exists(cluster, &name)? => {}
            _ => names.push(name),
        }
    }
    bail!("etcd accepts {} MB, although its quota is 64 MiB", names.len())
}

/// Makes the member the leader, and removes its machine.
fn remove(cluster: &Cluster, client: &Client, plan: &str, member: &str) -> Result<()> {
    client.text(&["etcd", "move-leader", "--node", member])?;
    changes::remove(cluster, plan, member)?;
    members_ready(client, &MEMBERS.into_iter().filter(|other| *other != member).collect::<Vec<_>>())
}

fn changed_members(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    let plan = fs::read_to_string(cluster.files().join("cluster.toml")).context("reading cluster.toml")?;
    members_ready(&client, &MEMBERS)?;
    let gaps = Gaps::during(cluster, || {
        remove(cluster, &client, &plan, "etcd3")?;
        // The new machine has a blank disk.
        wipe(cluster, "etcd3")?;
        changes::add(cluster, &plan, "etcd3")?;
        members_ready(&client, &MEMBERS)?;

        remove(cluster, &client, &plan, "etcd1")?;
        // It still has its data and its old config.
        let ready = "service etcd-agent: ready";
        let boots = cluster.console("etcd1")?.matches(ready).count();
        cluster.power("stop", "etcd1")?;
        cluster.power("start", "etcd1")?;
        cluster.wait_for_line("etcd1", &[ready], boots, TIMEOUT)?;
        members_ready(&client, &["etcd2", "etcd3"])?;
        changes::describe(cluster, &plan)?;
        change(cluster, &["apply"])?;
        members_ready(&client, &MEMBERS)
    })?;
    gaps.check("etcd members left and joined")
}

fn copied_snapshot(shared: &EtcdCluster) -> Result<()> {
    let EtcdCluster { cluster, store } = shared;
    let client = Client::admin(&cluster.files());
    members_ready(&client, &MEMBERS)?;
    let leader = MEMBERS.into_iter().find(|member| {
        client.reply(member, &["etcd", "status"]).is_ok_and(|etcd| etcd["member"]["is_leader"] == true)
    });
    let leader = leader.context("etcd has no leader")?;
    let file = cluster.files().join("copied.db");
    // The machine stores the same snapshot, and its agent looks for new ones every minute.
    client.text(&["etcd", "snapshot", &file.to_string_lossy(), "--node", leader])?;
    cluster.wait_for_line(
        leader,
        &["problem: copying the snapshot", "AccessDenied: Try again"],
        0,
        TIMEOUT,
    )?;
    let latest = wait::until("the latest snapshot is copied", TIMEOUT, || {
        let etcd = client.reply(leader, &["etcd", "status"])?;
        let latest = &etcd["snapshots"][0]["name"];
        ensure!(etcd["copied"] == *latest, "{etcd}");
        latest.as_str().map(str::to_owned).with_context(|| etcd.to_string())
    })?;
    let path = format!("/backups/e2e/{}.db", latest.replace(':', "-"));
    let upload = store.uploads().into_iter().find(|upload| upload.path == path).context(path)?;
    ensure!(upload.authorization.contains("Credential=tester/"), "{}", upload.authorization);
    let snapshot = std::fs::read(&file).with_context(|| format!("reading {}", file.display()))?;
    ensure!(upload.content == snapshot, "the copy differs from the snapshot");
    Ok(())
}

fn restored_snapshot(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    create(cluster, "saved")?;
    // The machine registers a Node again only after a restart of its kubelet. So the snapshot is older than the Node.
    cluster.kubectl(&["delete", "node", "cp1"])?;
    let file: PathBuf = cluster.files().join("etcd.snapshot");
    let file = file.to_string_lossy();
    client.text(&["etcd", "snapshot", &file])?;
    create(cluster, "unsaved")?;
    for member in ["etcd1", "etcd2"] {
        wipe(cluster, member)?;
    }
    for member in ["etcd2", "etcd1"] {
        cluster.power("start", member)?;
    }
    for member in ["etcd1", "etcd2"] {
        cluster.wait_for_line(member, &["lost its quorum", "slipway etcd restore"], 0, TIMEOUT)?;
    }
    client.text(&["etcd", "restore", &file])?;
    members_ready(&client, &MEMBERS)?;
    create(cluster, "restored")?;
    ensure!(exists(cluster, "saved")?, "the snapshot's data is missing");
    if exists(cluster, "unsaved")? {
        bail!("data is newer than the snapshot");
    }
    cluster.node_ready("cp1", TIMEOUT)?;
    wait::until("flannel has written the address by which other nodes reach pods on cp1", TIMEOUT, || {
        let node = cluster.get(&["node", "cp1"])?;
        let annotations = &node["metadata"]["annotations"];
        ensure!(annotations["flannel.alpha.coreos.com/public-ip"] == "10.77.0.31", "{annotations}");
        Ok(())
    })
}
