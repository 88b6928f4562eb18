//! Other projects' network plugins, in place of flannel.

use std::fs;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::calico::{self, Routing};
use e2e::cluster::Cluster;
use e2e::echo::{self, get};
use e2e::network_plugin::{description, pods_connect};
use e2e::nodes::rebooted;
use e2e::pod_image::{IPTABLES, Layer, go_sources};
use e2e::wait::TIMEOUT;
use e2e::{checkout, cli, policies, rolling_upgrade, shared};
use libtest_mimic::Trial;
use serde_json::json;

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

fn with_calico(routing: Routing) -> Result<()> {
    let (directory, roles) = (tempfile::tempdir()?, ["single", "worker"]);
    let cluster = &rolling_upgrade::boot_without_pods(
        directory.path(),
        &description("pod-security = 'privileged'"),
        &roles,
    )?
    .0;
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
    let with_port = echo::PODS.replace("8080 }]\n", "8080, hostPort: 81 }]\n").replace(": echo", ": port");
    cluster.apply(&String::from_iter(with_port.split("---").take(1)))?;
    get(cluster, "http://10.77.0.11:81/")?;

    let before = cluster.node_ready("w1", TIMEOUT)?;
    Client::admin(&cluster.files()).reply("w1", &["reboot"])?;
    rebooted(cluster, &before)?;
    pods_connect(cluster, TIMEOUT).context("after a reboot")?;

    // A drain refuses pods without a controller.
    cluster.kubectl(&["delete", "pods", "--all"])?;
    let before = cluster.node_ready("w2", TIMEOUT)?;
    let updates = rolling_upgrade::updates(directory.path(), "second", &roles, checkout::another_version)?;
    println!("{}", cli::run(rolling_upgrade::upgrade(cluster, &updates))?);
    ensure!(
        rebooted(cluster, &before)?["status"]["nodeInfo"]["osImage"]
            != before["status"]["nodeInfo"]["osImage"]
    );
    works().context("after an upgrade")
}

fn with_kube_router() -> Result<()> {
    let cluster = &Cluster::boot(&description("kube-proxy = false"))?;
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
