//! Cilium, with the chart of its module.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::network_plugin::{MACHINES, description, pods_connect};
use e2e::pod_image::{IPTABLES, Layer, go_sources};
use e2e::site_tools::output;
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, policies, shared};
use libtest_mimic::Trial;
use serde_json::json;

const FILES: &str = r#"mkdir -p run var/lib/cilium && ln -s ../run var/run
    cp --recursive --no-preserve=mode "$1/bpf" var/lib/cilium
    install "$1"/images/cilium/init-container.sh "$1"/plugins/cilium-cni/*.sh .
    install "$2" usr/bin/clang"#;

/// The values of docs/configure/workloads.md.
const DOCUMENTED: &str =
    "kubeProxyReplacement=true,k8sServiceHost=10.77.0.10,k8sServicePort=6443,ipam.mode=kubernetes";
/// Our image has no Envoy, and emulated machines are slow.
const FOR_THE_LAB: &str = "image.override=cilium:1,operator.image.override=cilium:1,envoy.enabled=false,l7Proxy=false,\
    operator.replicas=1,hubble.enabled=false,healthChecking=false,endpointHealthChecking.enabled=false,\
    nodeSelector.kernel=debian,operator.nodeSelector.kubernetes\\.io/hostname=s1";

const COMPILER: &str = "
---
apiVersion: v1
kind: Pod
metadata: { name: clang, namespace: kube-system }
spec:
  nodeName: s1
  hostNetwork: true
  tolerations: [{ operator: Exists }]
  containers: [{ name: clang, image: 'cilium:1', command: [clang, serve] }]
";
/// For the start of Cilium without KVM.
const EMULATED: Duration = Duration::from_secs(1500);

/// User-mode Linux has no compiler for eBPF.
pub fn on_qemu() -> Vec<Trial> {
    vec![shared::alone("cilium::cilium_replaces_flannel_and_kube_proxy", with_cilium)]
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
    let description = description("kube-proxy = false").replace("'single'", "'stacked'");
    // Emulated machines would pull the image for more than five minutes, so the workers change their driver after that.
    let cluster = &Cluster::boot_with(&description, &[&disks[..], &["--driver=uml"]].concat())?;
    wait::until("the Nodes exist", TIMEOUT, || {
        cluster.kubectl(&["label", "node", "w1", "w2", "kernel=debian"])
    })?;
    let manifest = load(cluster)?;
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

/// Gives the nodes the image, and returns the manifest.
fn load(cluster: &Cluster) -> Result<String> {
    let sources = go_sources("e2e-cilium", "github.com/cilium/cilium")?;
    let layer = Layer::of(&["e2e-files", "e2e-userland", "e2e-cilium-tools", "e2e-cilium"])?;
    layer.run(
        &format!("{IPTABLES}\n{FILES}"),
        &[&sources, &cli::root().join("tests/booted/cilium/clang.sh")],
    )?;
    layer.load(cluster, &[("cilium:1", json!({}))])?;
    let mut helm = Command::new("helm");
    helm.args(["template", "cilium", "--namespace=kube-system", "--set", DOCUMENTED, "--set", FOR_THE_LAB]);
    Ok(output(helm.arg(sources.join("install/kubernetes/cilium")))? + COMPILER)
}
