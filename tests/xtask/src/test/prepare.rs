//! Builds all that the selected suites need before their first test, so that `out/` stays the same under running labs.

use anyhow::{Context, Result, ensure};

use super::jobs::Job;
use super::suites::Suites;
use crate::images::{Driver, build_images};
use crate::release;
use crate::run::{loud, slipway};

pub fn run(suites: &Suites, jobs: &[Job]) -> Result<()> {
    // Tests must not load Debian's snapshot archive, and most of them build boot media.
    for arguments in ["--tools=boot"].into_iter().chain(suites.union(jobs, |suite| &suite.fetch)) {
        loud(slipway(&["fetch"])?.args(arguments.split_whitespace()))?;
    }
    if suites.of(jobs).any(|suite| suite.secure_boot) {
        create_secure_boot_key()?;
    }
    build_images(&[Driver::Uml, Driver::Qemu], &suites.union(jobs, |suite| &suite.roles))?;
    let components = suites.union(jobs, |suite| &suite.components);
    if !components.is_empty() {
        loud(slipway(&["build"])?.args(components.iter().flat_map(|name| ["--component", name])))?;
    }
    let media = suites.union(jobs, |suite| &suite.media);
    if !media.is_empty() {
        loud(slipway(&["build", "--artifact=disk", "--artifact=iso", "--artifact=pxe"])?.args(media))?;
    }
    if suites.of(jobs).any(|suite| suite.release) { release::make_for_tests() } else { Ok(()) }
}

/// Every build signs with this key once it exists, so it must not appear between two builds of another test.
fn create_secure_boot_key() -> Result<()> {
    let output = slipway(&["keys", "secure-boot"])?.output().context("starting slipway")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() || error.contains(" exists: "), "creating a Secure Boot key: {error}");
    Ok(())
}
