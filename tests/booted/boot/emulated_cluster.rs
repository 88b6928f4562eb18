//! A cluster on one machine under QEMU, with the kernel of real machines.

use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::cluster::Cluster;
use e2e::wait;
use libtest_mimic::Trial;

/// Long enough for emulation without KVM.
const TIMEOUT: Duration = Duration::from_secs(900);

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, options: &'static [&'static str]| {
        crate::shared::alone(&format!("single::{name}"), move || test(options))
    };
    vec![
        trial("a_cluster_on_one_machine_runs_a_pod_and_resolves_its_service", &["--driver", "qemu"]),
        trial("a_disk_image_becomes_a_cluster_that_runs_a_pod", &["--driver", "qemu", "--boot", "disk"]),
    ]
}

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
    Ok(())
}
