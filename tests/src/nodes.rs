//! The state of running machines and their Nodes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::api::Client;
use crate::cluster::Cluster;
use crate::wait::{self, TIMEOUT};

/// Waits until a Node is Ready after a reboot. `before` is the Node in the previous boot.
pub fn rebooted(cluster: &Cluster, before: &Value) -> Result<Value> {
    let name = before["metadata"]["name"].as_str().context("a Node without a name")?;
    wait::until("the node is Ready after the reboot", TIMEOUT, || {
        let node = cluster.node_ready(name, Duration::from_secs(1))?;
        let boot = |node: &Value| node["status"]["nodeInfo"]["bootID"].clone();
        ensure!(boot(&node) != boot(before), "it has not rebooted yet");
        Ok(node)
    })
}

/// The interface with an address, as `slipway network` shows it.
pub fn link_with(client: &Client, machine: &str, address: &str) -> Result<Value> {
    let network = wait::until("the machine answers", TIMEOUT, || client.reply(machine, &["network"]))?;
    let mut links = network["links"].as_array().into_iter().flatten();
    let found = links.find(|link| link["addresses"].to_string().contains(address));
    found.cloned().with_context(|| format!("no interface has {address}: {network}"))
}
