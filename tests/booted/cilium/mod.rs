//! Cilium, with the chart of its module.

use std::process::Command;

use anyhow::Result;
use e2e::cli;
use e2e::cluster::Cluster;
use serde_json::json;

use crate::pod_image::{IPTABLES, Layer, go_sources};
use crate::site_tools::output;

const FILES: &str = r#"mkdir -p run var/lib/cilium && ln -s ../run var/run
    cp --recursive --no-preserve=mode "$1/bpf" var/lib/cilium
    install "$1"/images/cilium/init-container.sh "$1"/plugins/cilium-cni/*.sh .
    install "$2" usr/bin/clang"#;

/// The values of docs/workloads.md.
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

/// Gives the nodes the image, and returns the manifest.
pub fn load(cluster: &Cluster) -> Result<String> {
    let sources = go_sources("e2e-cilium", "github.com/cilium/cilium")?;
    let layer = Layer::of(&["e2e-files", "e2e-userland", "e2e-cilium-tools", "e2e-cilium"])?;
    layer.run(
        &format!("{IPTABLES}\n{FILES}"),
        &[&sources, &cli::root().join("tests/booted/plugins/clang.sh")],
    )?;
    layer.load(cluster, &[("cilium:1", json!({}))])?;
    let mut helm = Command::new("helm");
    helm.args(["template", "cilium", "--namespace=kube-system", "--set", DOCUMENTED, "--set", FOR_THE_LAB]);
    Ok(output(helm.arg(sources.join("install/kubernetes/cilium")))? + COMPILER)
}
