//! Descriptions of clusters.

use std::fs;

use anyhow::{Context, Result};

use crate::cli;

/// For requests from a pod on another machine.
pub const SECOND_WORKER: &str = r#"
[[machine]]
name = "w2"
role = "worker"
address = "10.77.0.14"
mac = "52:54:00:4d:00:14"
"#;

pub fn example(name: &str) -> Result<String> {
    fs::read_to_string(cli::root().join(format!("profiles/examples/{name}.toml")))
        .context("reading an example")
}

/// The demo cluster with more lines in `[network]`, and in the entry of its load balancer.
pub fn described(demo: &str, network: &str, machine: &str) -> String {
    demo.replacen("[network]", &format!("[network]\n{network}"), 1).replacen(
        "name = \"lb1\"",
        &format!("name = \"lb1\"\n{machine}"),
        1,
    )
}

pub fn encrypted(description: &str, ways: &str) -> String {
    format!("{description}\n[system]\ndisk-encryption = {{ {ways} }}\n")
}
