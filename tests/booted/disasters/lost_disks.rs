//! Lost and full disks, on three machines for everything. The tests share the cluster.

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::cli::text;
use e2e::cluster::Cluster;
use e2e::disks::wipe;
use e2e::etcd::{create, exists};
use e2e::outage::Gaps;
use e2e::three_nodes::{self, MACHINES};
use e2e::wait::{self, TIMEOUT};
use e2e::{expect, postgres, shared};
use libtest_mimic::Trial;

const FILLER: &str = "
apiVersion: v1
kind: Pod
metadata: { name: filler }
spec:
  nodeName: s2
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: filler
      image: storage:1
      imagePullPolicy: Never
      command: [/usr/bin/dash, -c, 'dd if=/dev/zero of=/scratch/all bs=1048576; sleep infinity']
      volumeMounts: [{ name: scratch, mountPath: /scratch }]
  volumes: [{ name: scratch, emptyDir: {} }]
";

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("disasters::lost_disks::{name}"), move || {
            shared::run(module_path!(), three_nodes::boot, test)
        })
    };
    vec![
        trial("a_machine_returns_under_its_name_with_a_blank_disk", blank_disk),
        trial("one_survivor_of_three_becomes_a_cluster_with_its_newest_data", survivor),
        trial("a_snapshot_restores_on_all_new_machines", all_new),
        trial("the_api_answers_while_a_pod_fills_the_disk_of_etcd", full_disk),
    ]
}

fn blank_disk(cluster: &Cluster) -> Result<()> {
    three_nodes::healthy(cluster)?;
    let boot_id = || anyhow::Ok(cluster.get(&["node", "s3"])?["status"]["nodeInfo"]["bootID"].take());
    let before = boot_id()?;
    wipe(cluster, "s3")?;
    create(cluster, "meanwhile")?;
    cluster.power("start", "s3")?;
    three_nodes::healthy(cluster)?;
    wait::until("the new kubelet has its Node and serves requests", TIMEOUT, || {
        ensure!(boot_id()? != before, "the Node is of the old disk");
        cluster.kubectl(&["get", "--raw", "/api/v1/nodes/s3/proxy/healthz"])
    })?;
    ensure!(exists(cluster, "meanwhile")?, "a ConfigMap is lost");
    Ok(())
}

fn survivor(cluster: &Cluster) -> Result<()> {
    three_nodes::healthy(cluster)?;
    let (client, lost) = (Client::admin(&cluster.files()), ["s1", "s3"]);
    let refusal =
        |args: &[&str]| client.text(args).err().context("it has succeeded").map(|it| it.to_string());
    ensure!(refusal(&["etcd", "recover", "--yes"])?.contains("has a quorum"));
    create(cluster, "newest")?;
    // Returns only when the member has applied all earlier writes.
    client.text(&["etcd", "move-leader", "--node", "s2"])?;
    lost.iter().try_for_each(|machine| wipe(cluster, machine))?;
    wait::until("the status names the lost quorum", TIMEOUT, || {
        let status = client.reply("s2", &["status"])?.to_string();
        ensure!(status.contains("etcd has no quorum") && status.contains("slipway etcd recover"), "{status}");
        Ok(())
    })?;
    client.text(&["etcd", "snapshot", &text(&cluster.files().join("alone.db"))])?;
    let printed = refusal(&["etcd", "recover"])?;
    ensure!(printed.contains("two clusters") && printed.contains("--yes"), "{printed}");
    client.text(&["etcd", "recover", "--yes"])?;
    ensure!(
        wait::until("the API answers", TIMEOUT, || exists(cluster, "newest"))?,
        "the newest data is lost"
    );
    create(cluster, "alone")?;
    lost.iter().try_for_each(|machine| cluster.power("start", machine))?;
    three_nodes::healthy(cluster)?;
    // The member must not drop the others again.
    client.reply("s2", &["services", "restart", "etcd"])?;
    three_nodes::healthy(cluster)
}

fn all_new(cluster: &Cluster) -> Result<()> {
    three_nodes::healthy(cluster)?;
    let (client, file) = (Client::admin(&cluster.files()), text(&cluster.files().join("all.db")));
    cluster.kubectl(&["create", "secret", "generic", "kept", "--from-literal=text=marker"])?;
    client.text(&["etcd", "snapshot", &file])?;
    MACHINES.iter().try_for_each(|machine| wipe(cluster, machine))?;
    MACHINES.iter().try_for_each(|machine| cluster.power("start", machine))?;
    three_nodes::healthy(cluster)?;
    expect::error(cluster.get(&["secret", "kept"]), r#"secrets "kept" not found"#)?;
    client.text(&["etcd", "restore", &file])?;
    // `marker` in base64.
    ensure!(cluster.get(&["secret", "kept"])?["data"]["text"] == "bWFya2Vy", "the Secret has changed");
    three_nodes::healthy(cluster)
}

fn full_disk(cluster: &Cluster) -> Result<()> {
    three_nodes::healthy(cluster)?;
    postgres::load_image(cluster)?;
    let gaps = Gaps::during(cluster, || {
        cluster.apply(FILLER)?;
        wait::until("the pod is evicted", 2 * TIMEOUT, || {
            let status = cluster.get(&["pod", "filler"])?["status"].take();
            ensure!(status["reason"] == "Evicted", "{status}");
            Ok(())
        })
    })?;
    three_nodes::healthy(cluster)?;
    gaps.check("a pod filled the disk of etcd")
}
