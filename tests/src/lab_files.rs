//! The files and the state of a running lab.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{cli, wait};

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

pub fn wait_until_off(lab: &str, machine: &str, timeout: Duration) -> Result<()> {
    wait::until(&format!("{machine} is off"), timeout, || {
        let status: Value = serde_json::from_str(&cli::run(["lab", "status", lab, "--json"])?)
            .context("reading slipway lab status")?;
        let machines = status["machines"].as_array().context("the lab has no machines")?;
        let own = machines.iter().find(|own| own["name"] == machine).context("it is not in the lab")?;
        ensure!(own["power"]["power"] == "off", "{own}");
        Ok(())
    })
}
