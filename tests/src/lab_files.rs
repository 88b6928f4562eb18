//! The files of a running lab.

use std::path::PathBuf;

use anyhow::{Context, Result};

pub fn lab_directory(lab: &str) -> Result<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state"));
    let state = state.or_else(home).context("finding the lab's directory")?;
    Ok(state.join("slipway/labs").join(lab))
}

/// The directory with the sockets of the load balancer's QEMU.
pub fn sockets(lab: &str) -> Result<PathBuf> {
    let running: serde_json::Value =
        serde_json::from_slice(&std::fs::read(lab_directory(lab)?.join("running.json"))?)?;
    Ok(PathBuf::from(running["run"].as_str().context("the lab has no directory for sockets")?)
        .join("lb1/run"))
}
