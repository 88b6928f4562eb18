//! Runs scripts in a privileged pod, which has the machine's files in `/proc/1/root`.

use anyhow::Result;
use serde_json::json;

use crate::cluster::Cluster;
use crate::pod_image::Layer;
use crate::wait::TIMEOUT;

/// Gives the nodes the pod's image.
pub fn load(cluster: &Cluster) -> Result<()> {
    Layer::of(&["e2e-files", "e2e-userland"])?.load(cluster, &[("shell:1", json!({}))])
}

pub fn run(cluster: &Cluster, script: &str) -> Result<String> {
    let options = "run host --image=shell:1 --privileged --overrides={\"spec\":{\"hostPID\":true}} --command -- sleep 1d";
    cluster.kubectl(&Vec::from_iter(options.split(' ')))?;
    cluster.pod_ready("host", TIMEOUT)?;
    let printed = cluster.kubectl(&["exec", "host", "--", "bash", "-ec", script])?;
    cluster.kubectl(&["delete", "pod", "host", "--now"]).map(|_| printed)
}
