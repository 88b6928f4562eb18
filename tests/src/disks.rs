//! Changes and searches the files that are the disks of machines.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::cli;
use crate::cluster::Cluster;
use crate::wait::TIMEOUT;

pub fn resize(disk: &Path, gib: u64) -> Result<()> {
    Ok(File::options().append(true).create(true).open(disk)?.set_len(gib << 30)?)
}

pub fn blank(disk: &Path, gib: u64) -> Result<()> {
    resize(disk, 0).and_then(|()| resize(disk, gib))
}

pub fn data_disk(cluster: &Cluster, machine: &str) -> Result<std::path::PathBuf> {
    let status: Value = serde_json::from_str(&cli::run(["lab", "status", cluster.lab(), "--json"])?)
        .context("reading slipway lab status")?;
    let directory = status["directory"].as_str().context("slipway lab status prints no directory")?;
    Ok(std::path::Path::new(directory).join(machine).join("data.img"))
}

/// grep skips the holes of a sparse disk.
pub fn contains(path: &std::path::Path, text: &str) -> Result<bool> {
    let status = std::process::Command::new("grep")
        .args(["--quiet", "--text", "--fixed-strings", "--", text])
        .arg(path)
        .status()
        .context("starting grep")?;
    match status.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => bail!("searching {}: grep ended with {status}", path.display()),
    }
}

/// Cuts the machine's power and replaces its disk by a blank one.
pub fn wipe(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.power("kill", name)?;
    // The machine writes to its disk until its process has ended.
    cluster.wait_until_off(name, TIMEOUT)?;
    let status: Value = serde_json::from_str(&cli::run(["lab", "status", cluster.lab(), "--json"])?)
        .context("reading slipway lab status")?;
    let directory = status["directory"].as_str().context("slipway lab status prints no directory")?;
    let disk = Path::new(directory).join(name).join("data.img");
    let wiping = || format!("wiping {}", disk.display());
    let length = disk.metadata().with_context(wiping)?.len();
    File::create(&disk).and_then(|file| file.set_len(length)).with_context(wiping)
}
