//! Whole systems from the Debian mirror of this machine's apt.

use std::io::stderr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::repro::remove_tree;
use crate::run::loud;

/// The release of Slipway's own Debian packages.
pub const RELEASE: &str = "trixie";
pub const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// The first mirror of Debian in apt's sources.
pub fn mirror() -> Result<String> {
    let output = Command::new("apt-get")
        .args(["indextargets", "--format", "$(REPO_URI)", "Created-By: Packages", "Origin: Debian"])
        .output()
        .context("running apt-get to find a mirror of Debian")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let mirror = text.lines().next().context("apt's sources have no mirror of Debian: run apt-get update")?;
    Ok(mirror.trim_end_matches('/').to_owned())
}

/// Replaces `root` by a minimal system with these packages, as in Debian's container images. Needs root and mmdebstrap.
pub fn bootstrap(root: &Path, packages: &[&str]) -> Result<()> {
    remove_tree(root)?;
    let mut command = Command::new("mmdebstrap");
    command.args([
        "--quiet",
        "--variant=minbase",
        "--keyring",
        KEYRING,
        "--include",
        &packages.join(","),
        RELEASE,
    ]);
    loud(command.arg(root).arg(format!("deb {} {RELEASE} main", mirror()?)).stdout(stderr()))
}
