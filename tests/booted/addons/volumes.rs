//! The add-ons `local-storage` and `nfs`. The tests share the cluster of `workloads`, and run in order.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::nodes::rebooted;
use e2e::postgres;
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;

use super::workloads;

pub const OBJECTS: &str = include_str!("volumes.yaml");
/// How long the NFS server is away.
const OUTAGE: Duration = Duration::from_secs(60);

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("addons::volumes::{name}"), move || workloads::on_cluster(test))
    };
    vec![
        trial("a_full_volume_has_the_size_of_its_claim_and_leaves_the_machine_its_space", full_volume),
        trial("empty_files_use_up_only_the_inodes_of_their_volume", many_files),
        trial("a_clone_of_a_claim_is_refused", clone),
        trial("a_claim_without_room_on_its_node_gets_another_one", full_node),
        trial("only_privileged_namespaces_mount_an_export_without_a_claim", inline_nfs),
        trial("pods_on_two_workers_write_to_an_nfs_server_that_goes_away", nfs),
        trial("postgresql_keeps_its_rows_after_a_reboot", reboot),
    ]
}

fn shell(cluster: &Cluster, pod: &str, commands: &str) -> Result<String> {
    cluster.kubectl(&["exec", pod, "--", "/usr/bin/dash", "-ec", commands])
}

fn full_volume(cluster: &Cluster) -> Result<()> {
    fill(cluster)?;
    // The disk of the same machine.
    shell(cluster, postgres::POD, "dd if=/dev/zero of=/scratch/fill bs=1048576 count=70").map(drop)
}

/// Fills the database's volume, looks at its size, and makes room again.
fn fill(cluster: &Cluster) -> Result<()> {
    let shell = |commands: &str| shell(cluster, postgres::POD, commands);
    let full = shell("dd if=/dev/zero of=/data/fill bs=1048576 count=70");
    let full = full.err().context("70 MiB fit into a volume of 64 MiB")?.to_string();
    ensure!(full.contains("Disk quota exceeded"), "{full}");
    // The blocks of the volume, and those that are free for it.
    let space = shell("stat --file-system --format '%b %S %a' /data; : > /data/fill")?;
    let space: Vec<u64> = space.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    ensure!(space[0] * space[1] == 64 << 20 && space[2] == 0, "{space:?}");
    Ok(())
}

fn many_files(cluster: &Cluster) -> Result<()> {
    // The database needs new files, too, so the files go at once.
    let script = "mkdir /data/many; n=0; while [ $n -lt 6000 ] && true > /data/many/$n; do n=$((n + 1)); done; echo $n";
    let created: u32 = shell(cluster, postgres::POD, script)?.trim().parse()?;
    let elsewhere = shell(cluster, postgres::POD, "true > /scratch/another");
    shell(cluster, postgres::POD, "rm -r /data/many")?;
    ensure!((1000..6000).contains(&created), "a volume of 64 MiB took {created} more files");
    elsewhere.map(drop)
}

fn clone(cluster: &Cluster) -> Result<()> {
    cluster.apply(include_str!("clone.yaml"))?;
    wait::until("the claim says why it has no volume", TIMEOUT, || {
        let claim = cluster.kubectl(&["describe", "pvc", "clone"])?;
        ensure!(claim.contains("cannot copy a dataSource") && claim.contains("Pending"), "{claim}");
        Ok(())
    })?;
    cluster.kubectl(&["delete", "pod/clone", "pvc/clone"]).map(drop)
}

fn full_node(cluster: &Cluster) -> Result<()> {
    for (name, worker) in [("first", "w1"), ("second", "w2")] {
        cluster.apply(&include_str!("large_claim.yaml").replace("NAME", name))?;
        let pod = cluster.pod_ready(name, TIMEOUT)?;
        ensure!(pod["spec"]["nodeName"] == worker, "{name} runs on {}", pod["spec"]["nodeName"]);
    }
    let claim = cluster.kubectl(&["describe", "pvc", "second"])?;
    ensure!(claim.contains("on w1: the disk is too small"), "{claim}");
    let taints = cluster.get(&["node", "w1"])?["spec"]["taints"].take();
    ensure!(taints.is_null(), "w1 keeps {taints}");
    cluster.kubectl(&["delete", "pod,pvc", "--selector=size=large"]).map(drop)
}

fn inline_nfs(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["create", "namespace", "tenant"])?;
    let volumes =
        r#"--overrides={"spec":{"volumes":[{"name":"all","nfs":{"server":"10.96.0.200","path":"/"}}]}}"#;
    let run =
        || cluster.kubectl(&["run", "x", "--namespace=tenant", "--image=x", "--dry-run=server", volumes]);
    wait::until("the cluster's default level allows the pod", TIMEOUT, run)?;
    cluster.kubectl(&["label", "namespace", "tenant", "pod-security.kubernetes.io/enforce=baseline"])?;
    wait::until("the pod is refused", TIMEOUT, || {
        let refusal = run().err().context("it is allowed")?.to_string();
        ensure!(refusal.contains("use a claim"), "{refusal}");
        Ok(())
    })
}

fn reboot(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod_ready(postgres::POD, TIMEOUT)?;
    let worker = pod["spec"]["nodeName"].as_str().context("the pod has no machine")?;
    let before = cluster.node_ready(worker, TIMEOUT)?;
    Client::admin(&cluster.files()).reply(worker, &["reboot"])?;
    rebooted(cluster, &before)?;
    wait::until("the database is back", TIMEOUT, || {
        let after = cluster.pod_ready(postgres::POD, Duration::from_secs(1))?;
        ensure!(after["metadata"]["uid"] != pod["metadata"]["uid"], "it has not stopped yet");
        postgres::has_its_row(cluster)
    })?;
    fill(cluster)
}

fn nfs(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["rollout", "status", "daemonset/writer", "--timeout=240s"])?;
    cluster.pod_ready("reader", TIMEOUT)?;
    let count = || -> Result<[usize; 2]> {
        let mut counts = [0; 2];
        for (count, worker) in counts.iter_mut().zip(["w1", "w2"]) {
            let lines = shell(cluster, "reader", &format!("cat /exports/default_shared_*/{worker}"))?;
            // Each writer counts its lines.
            *count = lines.lines().count();
            let complete = lines.lines().zip(1..).all(|(line, number)| line == format!("{number}"));
            ensure!(complete, "lines of {worker} are missing: {lines}");
        }
        Ok(counts)
    };
    let before = wait::until("both workers write", TIMEOUT, || {
        let counts = count()?;
        ensure!(counts.iter().all(|count| *count > 0), "{counts:?}");
        Ok(counts)
    })?;
    cluster.kubectl(&["scale", "deployment/nfs-server", "--replicas=0"])?;
    thread::sleep(OUTAGE);
    cluster.kubectl(&["scale", "deployment/nfs-server", "--replicas=1"])?;
    wait::until("both workers write again", TIMEOUT, || {
        let after = count()?;
        ensure!(after.iter().zip(before).all(|(after, before)| *after > before + 5), "{before:?}, {after:?}");
        Ok(())
    })
}
