//! Asks the Kubernetes API about this machine's Node, with the kubelet's certificate.

use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use node_api::health::{self, Condition};
use node_common::control::message::ServiceView;
use node_common::{files, paths};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Outcome, uptime};
use crate::probe::{self, ProbeSpec};
use crate::service_config::NODE_PAIR;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// A request of the node API may be waiting.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const KUBECONFIG_BYTES_MAX: u64 = 64 * 1024;

#[derive(Deserialize)]
struct Kubeconfig {
    clusters: [NamedCluster; 1],
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: Cluster,
}

#[derive(Deserialize)]
struct Cluster {
    server: String,
}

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
pub(crate) fn is_node_ready(machine: &str) -> bool {
    check_ready(machine).or_else(|_| check_ready(machine)).is_ok()
}

/// Fails unless the Node is Ready, and the running kubelet has reached the API. A Node stays Ready for most of a minute
/// after its kubelet has lost the API.
pub(crate) fn check_node(machine: &str, services: &[ServiceView]) -> Outcome<()> {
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
    let failed = |error: &dyn std::fmt::Display| format!("asking the Kubernetes API about the Node: {error}");
    let kubeconfig = files::read(&Path::new(paths::KUBERNETES).join("node.conf"), KUBECONFIG_BYTES_MAX);
    let kubeconfig = kubeconfig.map_err(|error| failed(&error))?;
    let Kubeconfig { clusters: [NamedCluster { cluster }] } =
        serde_json::from_slice(&kubeconfig).map_err(|error| failed(&error))?;
    let (url, ca) = (format!("{}{path}", cluster.server), format!("{}/kubernetes-ca.crt", paths::PKI));
    let words = ["https", &url, "--ca", &ca, "--cert", NODE_PAIR, "--key", NODE_PAIR].map(str::to_owned);
    let spec = ProbeSpec::parse(&words).map_err(|error| failed(&error))?;
    let (sender, receiver) = mpsc::channel();
    // Resolving a name has no timeout of its own.
    let request = move || drop(sender.send(probe::fetch(&spec)));
    thread::Builder::new().spawn(request).map_err(|error| failed(&error))?;
    let body = receiver.recv_timeout(ANSWER_WITHIN).map_err(|_| failed(&"no answer in time"))?;
    serde_json::from_slice(&body.map_err(|error| failed(&error))?).map_err(|error| failed(&error))
}
