//! The topology `stacked`: control planes and etcd on the same machines.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::etcd::members_ready;
use e2e::outage::Gaps;
use e2e::{cli, shared};
use libtest_mimic::Trial;

const TIMEOUT: Duration = Duration::from_secs(300);

/// One worker of the topology has no zone, so these have one each.
const WORKERS: &str = r#"
[[machine]]
name = "w2"
role = "worker"
address = "10.77.0.22"
zone = "a"

[[machine]]
name = "w3"
role = "worker"
address = "10.77.0.23"
zone = "b"
"#;

const SPREAD_PODS: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: spread }
spec:
  replicas: 4
  selector: { matchLabels: { app: spread } }
  template:
    metadata: { labels: { app: spread } }
    spec:
      containers: [{ name: spread, image: slipway.local/http-echo:1, imagePullPolicy: Never }]
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector: { matchLabels: { app: spread } }
"#;

pub fn trial() -> Trial {
    shared::alone(
        "failover::stacked::a_stacked_cluster_survives_a_lost_machine_and_spreads_pods_over_zones",
        test,
    )
}

fn test() -> Result<()> {
    let description = format!("{}{WORKERS}", include_str!("../../../profiles/examples/stacked.toml"));
    let cluster = Cluster::boot_with(&description, &["--driver", &cli::driver(), "--timeout", "900"])?;
    for node in ["cp1", "cp2", "cp3", "w1", "w2", "w3"] {
        cluster.node_ready(node, TIMEOUT)?;
    }

    cluster.apply(SPREAD_PODS)?;
    cluster.kubectl(&["rollout", "status", "deployment/spread", "--timeout=5m"])?;
    let pods = cluster.get(&["pods", "--selector", "app=spread"])?;
    let pods = pods["items"].as_array().context("no list of pods")?;
    let on = |node: &str| pods.iter().filter(|pod| pod["spec"]["nodeName"] == node).count();
    ensure!((on("w2"), on("w3")) == (2, 2), "{} pods in zone a, {} in zone b", on("w2"), on("w3"));

    let client = Client::admin(&cluster.files());
    client.text(&["etcd", "move-leader", "--node", "cp2"])?;
    Gaps::during(&cluster, || cluster.power("kill", "cp2"))?
        .check("a control plane with etcd's leader lost its power")?;
    cluster.power("start", "cp2")?;
    members_ready(&client, &["cp1", "cp2", "cp3"])?;
    cluster.node_ready("cp2", TIMEOUT).map(drop)
}
