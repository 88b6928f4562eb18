//! Changes a running cluster by its description.

use std::fs;

use anyhow::{Context, Result, ensure};

use crate::cli;
use crate::cluster::Cluster;

/// `slipway cluster VERB… DIR`.
pub fn change(cluster: &Cluster, verb: &[&str]) -> Result<String> {
    let files = cluster.files();
    cli::run([&["cluster"], verb, &[&*files.to_string_lossy()]].concat())
}

/// Changes the cluster's description.
pub fn describe(cluster: &Cluster, plan: &str) -> Result<()> {
    fs::write(cluster.files().join("cluster.toml"), plan).context("editing cluster.toml")
}

/// Replaces pieces of text in the cluster's description, in their order.
pub fn edit(cluster: &Cluster, replacements: &[(&str, &str)]) -> Result<()> {
    let description =
        fs::read_to_string(cluster.files().join("cluster.toml")).context("reading cluster.toml")?;
    describe(cluster, &replacements.iter().fold(description, |text, (from, to)| text.replace(from, to)))
}

/// Removes one of the machines in `plan`.
pub fn remove(cluster: &Cluster, plan: &str, machine: &str) -> Result<()> {
    let name = format!("name = \"{machine}\"");
    let others: Vec<&str> = plan.split("\n[[machine]]").filter(|part| !part.contains(&name)).collect();
    describe(cluster, &others.join("\n[[machine]]"))?;
    let applied = change(cluster, &["apply"])?;
    ensure!(applied.contains(&format!("{machine}: removed and shut down")), "{applied}");
    Ok(())
}

/// Adds the only machine of `plan` that the cluster does not have, and switches it on.
pub fn add(cluster: &Cluster, plan: &str, machine: &str) -> Result<()> {
    describe(cluster, plan)?;
    let applied = change(cluster, &["apply"])?;
    ensure!(applied.contains(&format!("{machine}: new")), "{applied}");
    let config = cluster.files().join("machines").join(machine).with_extension("slipway");
    let machine = format!("{}/{machine}", cluster.lab());
    cli::run(["lab", "machine", "start", &machine, "--config", &config.to_string_lossy()]).map(drop)
}
