//! Other projects' network plugins, in place of flannel.

pub mod calico;
mod cilium;

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::{cli, wait};
use libtest_mimic::Trial;
use serde_json::json;

use self::calico::Routing;
use crate::cluster::{TIMEOUT, get, rebooted};
use crate::pod_image::{IPTABLES, Layer, go_sources};
use crate::{policies, rolling_upgrade, shared};

const THREE: [(&str, &str); 3] = [("s1", "single"), ("w1", "worker"), ("w2", "worker")];
/// Cilium compiles its programs on each node.
const EMULATED: Duration = Duration::from_secs(1500);

pub fn trials() -> Vec<Trial> {
    vec![
        shared::alone("plugins::calico_with_vxlan_lasts_through_a_reboot_and_an_upgrade", || {
            with_calico(Routing::Vxlan)
        }),
        shared::alone("plugins::calico_with_bgp_lasts_through_a_reboot_and_an_upgrade", || {
            with_calico(Routing::Bgp)
        }),
        shared::alone("plugins::kube_router_replaces_flannel_and_kube_proxy", with_kube_router),
    ]
}

/// User-mode Linux has no compiler for eBPF.
pub fn on_qemu() -> Trial {
    shared::alone("plugins::cilium_replaces_flannel_and_kube_proxy", with_cilium)
}

fn description(settings: &str, machines: &[(&str, &str)]) -> String {
    let example = include_str!("../../../profiles/examples/single.toml");
    let network: String = example.split("[kubernetes]").take(1).collect();
    let machines = (10..).zip(machines).map(|(host, (name, role))| {
        format!("[[machine]]\nname = '{name}'\nrole = '{role}'\naddress = '10.77.0.{host}'\n")
    });
    format!("{network}[kubernetes]\nnetwork-plugin = 'none'\n{settings}\n{}", String::from_iter(machines))
}

/// New pods on two workers reach each other by address, and by the name of a Service.
fn pods_connect(cluster: &Cluster, timeout: Duration) -> Result<()> {
    // Deleting a pod needs the plugin, too.
    cluster.kubectl(&["delete", "pods", "--all", &format!("--timeout={}s", timeout.as_secs())])?;
    wait::until("the pods are created", timeout, || cluster.apply(include_str!("../echo.yaml")))?;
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

fn reboot(cluster: &Cluster, node: &str, timeout: Duration) -> Result<()> {
    let before = cluster.node_ready(node, timeout)?;
    Client::admin(&cluster.files()).reply(node, &["reboot"])?;
    wait::until("the node is back", timeout, || rebooted(cluster, &before))?;
    pods_connect(cluster, timeout).context("after a reboot")
}

fn with_calico(routing: Routing) -> Result<()> {
    let (directory, roles) = (tempfile::tempdir()?, ["single", "worker"]);
    let cluster = &rolling_upgrade::boot_without_pods(directory.path(), &description("", &THREE), &roles)?.0;
    calico::install(cluster, routing)?;
    let system = |words: &str| {
        cluster.kubectl(&Vec::from_iter(["--namespace=kube-system"].into_iter().chain(words.split(' '))))
    };
    let works = || {
        system("rollout status --timeout=5m daemonset/calico-node deployment/calico-kube-controllers")?;
        pods_connect(cluster, TIMEOUT)?;
        policies::ingress(cluster)
    };
    works()?;
    let routes = system("exec daemonset/calico-node -- ip route")?;
    let sign = if routing == Routing::Vxlan { "dev vxlan.calico" } else { "proto bird" };
    ensure!(routes.lines().any(|line| line.contains(" via ") && line.contains(sign)), "{routes}");
    reboot(cluster, "w1", TIMEOUT)?;

    // A drain refuses pods without a controller.
    cluster.kubectl(&["delete", "pods", "--all"])?;
    let before = cluster.node_ready("w2", TIMEOUT)?;
    let updates =
        rolling_upgrade::updates(directory.path(), "second", &roles, rolling_upgrade::another_version)?;
    println!("{}", cli::run(rolling_upgrade::upgrade(cluster, &updates))?);
    ensure!(
        rebooted(cluster, &before)?["status"]["nodeInfo"]["osImage"]
            != before["status"]["nodeInfo"]["osImage"]
    );
    works().context("after an upgrade")
}

fn with_cilium() -> Result<()> {
    let description = description("kube-proxy = false", &[("w1", "single"), ("w2", "worker")]);
    let cluster =
        &Cluster::boot_with(&description, &["--driver=qemu", "--memory=w1=4096", "--memory=w2=3072"])?;
    cilium::install(cluster)?;
    pods_connect(cluster, EMULATED)?;
    policies::ingress(cluster)?;
    reboot(cluster, "w2", EMULATED)
}

fn with_kube_router() -> Result<()> {
    let cluster = &Cluster::boot(&description("kube-proxy = false", &THREE))?;
    let layer = Layer::of(&["e2e-files", "e2e-userland", "e2e-kube-router"])?;
    layer.run(IPTABLES, &[])?;
    layer
        .load(cluster, &[("cloudnativelabs/kube-router:latest", json!({ "Entrypoint": ["kube-router"] }))])?;
    let sources = go_sources("e2e-kube-router", "github.com/cloudnativelabs/kube-router/v2")?;
    let manifest = fs::read_to_string(sources.join("daemonset/generic-kuberouter-all-features.yaml"))?;
    cluster.apply(
        &manifest.replace("%APISERVER%", "https://10.77.0.10:6443").replace("%CLUSTERCIDR%", "10.244.0.0/16"),
    )?;
    pods_connect(cluster, TIMEOUT)
}
