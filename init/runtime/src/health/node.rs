//! Asks the Kubernetes API about this machine's Node.

use std::time::Duration;

use jiff::Timestamp;
use node_api::health::{self, Condition};
use node_common::control::message::ServiceView;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Outcome, uptime};
use crate::node_client;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// A request of the node API may be waiting.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
struct Node {
    status: NodeStatus,
}

#[derive(Deserialize)]
struct NodeStatus {
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Lease {
    spec: LeaseSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LeaseSpec {
    renew_time: Timestamp,
}

/// False on machines without a Node. Asks twice, because a trial ignores a Node that was not Ready before.
pub fn is_node_ready(machine: &str) -> bool {
    check_ready(machine).or_else(|_| check_ready(machine)).is_ok()
}

/// Fails unless the Node is Ready, and the running kubelet has reached the API. A Node stays Ready for most of a minute
/// after its kubelet has lost the API.
pub fn check_node(machine: &str, services: &[ServiceView]) -> Outcome<()> {
    let kubelet = services.iter().find(|service| service.name == "kubelet");
    let Some(started) = kubelet.and_then(|kubelet| kubelet.stamps.started) else { return Ok(()) };
    check_ready(machine)?;
    let Lease { spec } = get(&format!("{LEASES}/{machine}"))?;
    let age = Duration::try_from(Timestamp::now().duration_since(spec.renew_time)).unwrap_or_default();
    match age.saturating_add(Duration::from_millis(started)) <= uptime() {
        true => Ok(()),
        false => Err("the kubelet has not renewed the Lease of its Node".to_owned()),
    }
}

fn check_ready(machine: &str) -> Outcome<()> {
    health::check_ready(&get::<Node>(&format!("/api/v1/nodes/{machine}"))?.status.conditions)
}

fn get<T: DeserializeOwned>(path: &str) -> Outcome<T> {
    let outcome = node_client::request(path, ANSWER_WITHIN);
    outcome.map_err(|error| format!("asking the Kubernetes API about the Node: {error}"))
}
