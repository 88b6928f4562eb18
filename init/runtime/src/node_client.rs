//! Single requests to the Kubernetes API, with the kubelet's certificate.

use std::fmt::Display;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use node_common::paths::NODE_PAIR;
use node_common::{files, paths};
use probe::ProbeSpec;
use serde::Deserialize;
use serde::de::DeserializeOwned;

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

pub fn request<T: DeserializeOwned>(path: &str, within: Duration) -> Result<T, String> {
    let kubeconfig = files::read(&Path::new(paths::KUBERNETES).join("node.conf"), KUBECONFIG_BYTES_MAX);
    let Kubeconfig { clusters: [NamedCluster { cluster }] } =
        serde_json::from_slice(&kubeconfig.map_err(text)?).map_err(text)?;
    let (url, ca) = (format!("{}{path}", cluster.server), format!("{}/kubernetes-ca.crt", paths::PKI));
    let words = ["https", &url, "--ca", &ca, "--cert", NODE_PAIR, "--key", NODE_PAIR].map(str::to_owned);
    let spec = ProbeSpec::parse(&words).map_err(text)?;
    let (sender, receiver) = mpsc::channel();
    // Resolving a name has no timeout of its own.
    thread::Builder::new().spawn(move || drop(sender.send(probe::fetch("GET", &spec)))).map_err(text)?;
    let body = receiver.recv_timeout(within).map_err(|_| "no answer in time")?;
    serde_json::from_slice(&body.map_err(text)?).map_err(text)
}

fn text(error: impl Display) -> String {
    error.to_string()
}
