//! Checks that a cluster on one emulated machine runs a pod.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::Cluster;
use crate::{connections, wait};

/// Long enough for emulation without KVM.
const TIMEOUT: Duration = Duration::from_secs(900);

pub fn test(options: &[&str]) -> Result<()> {
    runs_a_pod(&Cluster::boot_with(include_str!("../../profiles/examples/single.toml"), options)?)
}

pub fn runs_a_pod(cluster: &Cluster) -> Result<()> {
    cluster.node_ready("s1", TIMEOUT)?;
    wait::until("the pod is created", TIMEOUT, || cluster.apply(include_str!("../xtask/demo.yaml")))?;
    cluster.kubectl(&["rollout", "status", "deploy/echo", "--timeout=900s"])?;
    let answer = wait::until("the pod answers", TIMEOUT, || {
        let url = "http://echo.default.svc.cluster.local/";
        cluster.kubectl(&["exec", "deploy/echo", "--", "/http-echo", "get", url])
    })?;
    ensure!(answer.contains("echo"), "the answer is {answer:?}");
    connections::check_rules(cluster, "s1")
}
