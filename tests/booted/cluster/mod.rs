//! Tests that share a cluster of five machines. They run in order: the last ones stop machines.

mod firewall;
mod node_api;
mod pods;
mod policies;
mod terminal_dashboard;
mod web_dashboard;

use anyhow::Result;
use e2e::cluster::Cluster;
use e2e::descriptions::SECOND_WORKER;
use e2e::wait::TIMEOUT;
use e2e::{echo, shared};
use libtest_mimic::{Failed, Trial};
use serde_json::Value;

struct Shared {
    cluster: Cluster,
    /// The echo pod after its first start.
    pod: Value,
}

pub fn trials() -> Vec<Trial> {
    [
        pods::trials(),
        firewall::trials(),
        terminal_dashboard::trials(),
        policies::trials(),
        node_api::trials(),
        web_dashboard::trials(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn boot() -> Result<Shared> {
    let cluster =
        Cluster::boot(&(include_str!("../../../profiles/examples/demo.toml").to_owned() + SECOND_WORKER))?;
    cluster.apply(echo::PODS)?;
    let pod = cluster.pod_ready("echo", TIMEOUT)?;
    cluster.pod_ready("client", TIMEOUT)?;
    Ok(Shared { cluster, pod })
}

fn on_cluster(test: fn(&Shared) -> Result<()>) -> Result<(), Failed> {
    shared::run(module_path!(), boot, test)
}
