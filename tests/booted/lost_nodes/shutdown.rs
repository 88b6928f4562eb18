//! A node that shuts down stops its pods in the kubelet's order, and gives them the time of the description.

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::nodes::rebooted;
use e2e::wait::TIMEOUT;
use e2e::{changes, diary};

const STORAGE: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: osd }
spec:
  selector: { matchLabels: { app: osd } }
  template:
    metadata: { labels: { app: osd } }
    spec:
      nodeSelector: { kubernetes.io/hostname: w2 }
      priorityClassName: system-node-critical
      containers: [{ name: osd, image: slipway.local/http-echo:1 }]
";

fn ends_cleanly(cluster: &Cluster, name: &str) -> Result<()> {
    let mut events = Vec::from_iter(diary::read(cluster, name, &["w2"])?.into_iter().map(|entry| entry.what));
    events.retain(|what| what != "alive");
    events.dedup();
    ensure!(events == ["SIGTERM", "clean-end"], "{name}: {events:?}");
    Ok(())
}

pub fn storage_order(cluster: &Cluster) -> Result<()> {
    cluster.apply(STORAGE)?;
    let storage = cluster.pod_ready("osd-0", TIMEOUT)?["status"]["podIP"].to_string().replace('"', "");
    diary::start(cluster, &diary::workload("StatefulSet", "writer", "w2", &["12", &storage]))?;
    let before = cluster.node_ready("w2", TIMEOUT)?;
    Client::admin(&cluster.files()).reply("w2", &["reboot"])?;
    rebooted(cluster, &before)?;
    ends_cleanly(cluster, "writer")?;
    cluster.kubectl(&["delete", "statefulset", "osd", "writer"]).map(drop)
}

pub fn slow_database(cluster: &Cluster) -> Result<()> {
    let setting = "[config.kubelet]\nshutdownGracePeriod = '85s'\n";
    changes::describe(cluster, &(diary::description() + setting))?;
    changes::change(cluster, &["apply"])?;
    // Longer than PID 1 waits by default.
    for (name, seconds) in [("slow", "65"), ("stuck", "1000")] {
        diary::start(cluster, &diary::workload("StatefulSet", name, "w2", &[seconds]))?;
    }
    let printed = Client::admin(&cluster.files()).text(&["shutdown", "--all"])?;
    let expected = "w2: has shut down, and killed pods that did not stop in time: default/stuck-0\n";
    ensure!(printed.contains(expected) && printed.contains("w1: has shut down\n"), "{printed}");
    for machine in ["s1", "w1", "w2"] {
        cluster.wait_until_off(machine, TIMEOUT)?;
        cluster.power("start", machine)?;
    }
    ends_cleanly(cluster, "slow")
}

/// A cut cable is as silent as a machine that is off.
pub fn unconfirmed(cluster: &Cluster) -> Result<()> {
    diary::start(cluster, &diary::workload("StatefulSet", "late", "w2", &["1000"]))?;
    let (client, line) = (Client::admin(&cluster.files()), "shutting down (power off)");
    let earlier = cluster.console("w2")?.matches(line).count();
    let command = client.command(&["shutdown", "--all"])?.stdout(std::process::Stdio::piped()).spawn()?;
    cluster.wait_for_line("w2", &[line], earlier, TIMEOUT)?;
    std::thread::sleep(std::time::Duration::from_secs(3));
    cluster.fault("w2", &["cut"])?;
    let output = command.wait_with_output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        !output.status.success() && printed.contains("w2: it stopped answering before it confirmed"),
        "{printed}"
    );
    Ok(())
}
