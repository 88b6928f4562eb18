//! A cluster that waits for another project's network plugin.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::api::Client;
use crate::cluster::Cluster;
use crate::echo::{self, get};
use crate::wait;

pub const MACHINES: [(&str, &str); 3] = [("s1", "single"), ("w1", "worker"), ("w2", "worker")];

pub fn description(settings: &str) -> String {
    let example = include_str!("../../profiles/examples/single.toml");
    let network: String = example.split("[kubernetes]").take(1).collect();
    let machines = (10..).zip(MACHINES).map(|(host, (name, role))| {
        format!("[[machine]]\nname = '{name}'\nrole = '{role}'\naddress = '10.77.0.{host}'\n")
    });
    format!("{network}[kubernetes]\nnetwork-plugin = 'none'\n{settings}\n{}", String::from_iter(machines))
}

/// New pods on two workers reach each other by address, and by the name of a Service.
pub fn pods_connect(cluster: &Cluster, timeout: Duration) -> Result<()> {
    // Deleting a pod needs the plugin, too.
    cluster.kubectl(&["delete", "pods", "--all", &format!("--timeout={}s", timeout.as_secs())])?;
    wait::until("the pods are created", timeout, || cluster.apply(echo::PODS))?;
    cluster.pod_ready("client", timeout)?;
    let echo = cluster.pod_ready("echo", timeout)?;
    let address = echo["status"]["podIP"].as_str().filter(|address| address.starts_with("10.244."));
    get(cluster, &format!("http://{}:8080/", address.context("the pod has no address of `pods`")?))?;
    get(cluster, "http://echo/")?;
    wait::until("all machines are up", timeout, || {
        let all = Client::admin(&cluster.files()).results(&["status"])?;
        ensure!(all.iter().all(|it| it["reply"]["stage"] == "up"), "{all:?}");
        Ok(())
    })
}
