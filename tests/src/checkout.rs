//! Changed copies of the checkout, from which tests build other versions.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::cli;
use crate::machine::copy;

/// Copies what a build needs, so that a test can change it.
pub fn copy_checkout(to: &Path) -> Result<()> {
    fs::create_dir(to).context("copying the checkout")?;
    let files = ["Cargo.toml", "Cargo.lock", "rust-toolchain.toml"];
    for part in files.into_iter().chain(["builder", "init", "kernel-config", "profiles", "qemu", "tests"]) {
        copy(&cli::root().join(part), to)?;
    }
    Ok(())
}

/// Replaces text in a file of `profiles/`.
pub fn change_profile(checkout: &Path, file: &str, from: &str, to: &str) -> Result<()> {
    change_file(checkout, &format!("profiles/{file}"), from, to)
}

pub fn change_file(checkout: &Path, file: &str, from: &str, to: &str) -> Result<()> {
    let path = checkout.join(file);
    let text = fs::read_to_string(&path).with_context(|| format!("reading {file}"))?;
    ensure!(text.contains(from), "{file} does not contain {from:?}");
    fs::write(&path, text.replace(from, to)).with_context(|| format!("writing {file}"))
}

/// Adds a service that never becomes ready to a role, and shortens the trial.
pub fn add_broken_service(checkout: &Path, role: &str, minutes: u32) -> Result<()> {
    let service = "name = \"broken\"\ndescription = \"is never ready\"\nready = { by = \"exit\" }\nmilestone = false\n\
                   exec = [\"/usr/sbin/init\", \"probe\", \"file\", \"/run/none\"]\nstart-timeout = \"none\"\nuser = 899\n";
    fs::write(checkout.join("profiles/services/broken.toml"), service).context("adding a service")?;
    change_profile(checkout, &format!("roles/{role}.toml"), "services = [", "services = [\"broken\", ")?;
    shorten_trial(checkout, minutes)
}

pub fn shorten_trial(checkout: &Path, minutes: u32) -> Result<()> {
    let trial = format!("TRIAL_MINUTES = \"{minutes}\"");
    change_profile(checkout, "services/update.toml", "TRIAL_MINUTES = \"10\"", &trial)
}

pub fn another_version(checkout: &Path) -> Result<()> {
    change_profile(checkout, "services/update.toml", "TRIAL_MINUTES = \"10\"", "TRIAL_MINUTES = \"9\"")
}
