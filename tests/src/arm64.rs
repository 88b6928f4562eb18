//! Clusters with emulated arm64 machines. New kernel arguments make new versions.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::api::Client;
use crate::cli::{self, text};
use crate::cluster::Cluster;
use crate::{changes, wait};

pub const ARM64: &str = "arch = 'arm64'\n";
pub const EMULATED: Duration = Duration::from_secs(900);

fn description(machines: &str, argument: &str) -> String {
    let single = include_str!("../../profiles/examples/single.toml").replace(" = true", " = false");
    // Page table isolation makes emulated system calls several times slower.
    format!("{single}{machines}[system]\nkernel-arguments = ['kpti=0', '{argument}']")
}

pub fn boot(machines: &str, images: &Path) -> Result<Cluster> {
    let out = &text(images);
    Cluster::boot_made(
        &description(machines, "first=1"),
        &["--driver=uml", "--boot=disk", "--images", out],
        |path, files| {
            cli::run(["cluster", "new", path, "--output", files])?;
            cli::run(["build", "--component=kernel-um", "--component=kubectl", "--out", out])?;
            cli::run(["build", "--cluster", files, "--artifact=disk", "--out", out]).map(drop)
        },
    )
}

pub fn upgrade(cluster: &Cluster, machines: &str, argument: &str) -> Result<String> {
    changes::describe(cluster, &description(machines, argument))?;
    let out = tempfile::tempdir()?;
    // A busy emulated machine can miss the health check, before anything changes.
    wait::until("the upgrade begins", EMULATED, || {
        match Client::admin(&cluster.files()).text(&[
            "upgrade",
            "--all",
            "--build",
            "--out",
            &text(out.path()),
        ]) {
            Err(error) if error.to_string().contains("some machines were left out") => Err(error),
            outcome => Ok(outcome),
        }
    })?
}

pub fn all_run(cluster: &Cluster, argument: &str, count: usize) -> Result<()> {
    let lines = Client::admin(&cluster.files()).text(&["read", "/proc/cmdline"])?;
    ensure!(lines.matches(argument).count() == count, "{lines}");
    Ok(())
}
