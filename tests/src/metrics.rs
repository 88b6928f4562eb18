//! Reads a machine's metrics as Prometheus does.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cli;
use crate::cluster::Cluster;

pub fn scrape(cluster: &Cluster, machine: &str) -> Result<String> {
    scrape_in(cluster.lab(), &cluster.files(), machine)
}

/// `files` is the cluster's directory.
pub fn scrape_in(lab: &str, files: &Path, machine: &str) -> Result<String> {
    let file = |name: &str| files.join("node-api").join(name).to_string_lossy().into_owned();
    let status: Value = serde_json::from_str(&cli::run(["lab", "status", lab, "--json"])?)
        .context("reading slipway lab status")?;
    let forwards = status["forwards"].as_array().context("the lab forwards no ports")?;
    let name = format!("node-api/{machine}");
    let own = |forward: &&Value| forward["name"] == name.as_str();
    let host = forwards.iter().find(own).and_then(|forward| forward["host"].as_str());
    let port =
        host.and_then(|host| host.rsplit(':').next()).context("the lab forwards no port to the node API")?;
    let output = std::process::Command::new("curl")
        .args(["--silent", "--show-error", "--fail", "--max-time", "60", "--cacert", &file("ca.crt")])
        .args(["--cert", &file("admin.crt"), "--key", &file("admin.key")])
        .args(["--connect-to", &format!("{machine}:7443:127.0.0.1:{port}")])
        .arg(format!("https://{machine}:7443/metrics"))
        .output()
        .context("starting curl")?;
    ensure!(output.status.success(), "curl: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).context("reading the metrics")
}
