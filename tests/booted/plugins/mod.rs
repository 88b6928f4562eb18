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

const MACHINES: [(&str, &str); 3] = [("s1", "single"), ("w1", "worker"), ("w2", "worker")];
/// For the start of Cilium without KVM.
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

fn description(settings: &str) -> String {
    let example = include_str!("../../../profiles/examples/single.toml");
    let network: String = example.split("[kubernetes]").take(1).collect();
    let machines = (10..).zip(MACHINES).map(|(host, (name, role))| {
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
    let with_port = include_str!("../echo.yaml")
        .replace("8080 }]\n", "8080, hostPort: 81 }]\n")
        .replace(": echo", ": port");
    cluster.apply(&String::from_iter(with_port.split("---").take(1)))?;
    get(cluster, "http://10.77.0.11:81/")?;

    let before = cluster.node_ready("w1", TIMEOUT)?;
    Client::admin(&cluster.files()).reply("w1", &["reboot"])?;
    rebooted(cluster, &before)?;
    pods_connect(cluster, TIMEOUT).context("after a reboot")?;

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
    let directory = tempfile::tempdir()?;
    let mut disks = Vec::new();
    for (name, _) in MACHINES {
        fs::File::create(directory.path().join(name))?.set_len(8 << 30)?;
        disks.push(format!("--data-disk={name}={}", directory.path().join(name).display()));
    }
    let disks = Vec::from_iter(disks.iter().map(String::as_str));
    // The control plane gets no agent of Cilium, so it must run no pods.
    let description =
        description("kube-proxy = false\nfast-failover = false").replace("'single'", "'stacked'");
    // Emulated machines would pull the image for more than five minutes, so the workers change their driver after that.
    let cluster = &Cluster::boot_with(&description, &[&disks[..], &["--driver=uml"]].concat())?;
    wait::until("the Nodes exist", TIMEOUT, || {
        cluster.kubectl(&["label", "node", "w1", "w2", "kernel=debian"])
    })?;
    let manifest = cilium::load(cluster)?;
    Client::admin(&cluster.files()).text(&["shutdown", "--all", "--now"])?;
    MACHINES.iter().try_for_each(|(name, _)| cluster.wait_until_off(name, TIMEOUT))?;
    cli::run(["lab", "down", cluster.lab()])?;
    let emulated = ["--driver=qemu", "--uml=s1", "--memory=w1=3072", "--memory=w2=3072"];
    cli::run(
        [
            &["lab", "up", cluster.lab(), "--cluster", &cluster.files().to_string_lossy()],
            &disks[..],
            &emulated,
        ]
        .concat(),
    )?;
    cluster.apply(&manifest)?;
    pods_connect(cluster, EMULATED)?;
    policies::ingress_within(cluster, TIMEOUT)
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
