//! Calico, with the manifests of its module.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::cluster::Cluster;
use crate::pod_image::{IPTABLES, Layer, go_sources};

/// Go modules keep no file modes. Only Calico's fork of BIRD has `krt_tunnel`, which is for IP-in-IP.
const FILES: &str = r#"cp --recursive --no-preserve=mode "$1"/{node/filesystem,confd}/etc .
    install "$1"/node/filesystem/sbin/* usr/sbin
    chmod +x etc/rc.local etc/service/available/*/run
    sed -i 's/krt_tunnel = [^;]*;//' etc/calico/confd/templates/*
    ln -s which.debianutils usr/bin/which
    ln -s ../sbin/birdc usr/bin/birdcl
    mkdir -p run usr/local/bin && ln -s ../run var/run
    mkdir -m 777 status profiles"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    Vxlan,
    Bgp,
}

pub fn install(cluster: &Cluster, routing: Routing) -> Result<()> {
    let sources = go_sources("e2e-calico", "github.com/projectcalico/calico")?;
    let layer = Layer::of(&["e2e-files", "e2e-bird", "e2e-userland", "e2e-calico-tools", "e2e-calico"])?;
    layer.run(&format!("{IPTABLES}\n{FILES}"), &[&sources])?;
    layer.load(cluster, &[
        ("calico/node:v3.28.5", json!({ "Cmd": ["start_runit"], "Env": ["SVDIR=/etc/service/enabled", "PATH=/usr/sbin:/usr/bin"] })),
        ("calico/cni:v3.28.5", json!({})),
        ("calico/kube-controllers:v3.28.5", json!({ "Entrypoint": ["/usr/bin/kube-controllers"], "User": "999" })),
    ])?;
    // The changes of docs/configure/workloads.md.
    let (file, tunnel) = match routing {
        Routing::Vxlan => ("calico-vxlan.yaml", (r#"value: "CrossSubnet""#, "value: Always")),
        Routing::Bgp => ("calico.yaml", (r#"value: "Always""#, "value: Never")),
    };
    let mut manifest = fs::read_to_string(sources.join("manifests").join(file))?;
    for (old, new) in [
        ("# - name: CALICO_IPV4POOL_CIDR", "- name: CALICO_IPV4POOL_CIDR"),
        (r#"#   value: "192.168.0.0/16""#, "  value: 10.244.0.0/16"),
        ("- name: SLEEP", "- { name: SKIP_CNI_BINARIES, value: portmap }\n            - name: SLEEP"),
        tunnel,
    ] {
        ensure!(manifest.contains(old), "{file} lacks {old}");
        manifest = manifest.replacen(old, new, 1);
    }
    cluster.apply(&manifest)
}
