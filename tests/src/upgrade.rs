//! Boots a load balancer from its disk, and upgrades it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::cli::{self, text};
use crate::commands::slipway;
use crate::machine::{Machine, Setup};

/// A key pair that signs updates.
#[derive(Debug)]
pub struct Keys {
    pub secret: String,
    public: String,
}

impl Keys {
    pub fn of(arguments: &[&str]) -> Result<Self> {
        let made =
            cli::run([&["keys", "new", "--no-passphrase", "--if-absent", "--json"], arguments].concat())?;
        let made: serde_json::Value = serde_json::from_str(&made).context("reading the names of keys")?;
        let path = |key: &str| made[key].as_str().map(str::to_owned).context("reading the name of a key");
        Ok(Self { secret: path("secret")?, public: path("public")? })
    }
}

/// Builds an update for load balancers that trusts `keys`.
pub fn build(setup: &Setup, name: &str, signer: &Keys, keys: &[&Keys], options: &[&str]) -> Result<PathBuf> {
    let out = setup.path(name);
    let directory = text(&out);
    let mut arguments = vec!["build", "lb", "--artifact", "update", "--out", &directory];
    arguments.extend(["--update-key", &signer.secret]);
    arguments.extend(keys.iter().flat_map(|keys| ["--trust-key", &keys.public]));
    cli::run([options, &arguments].concat())?;
    Ok(out.join("lb/lb.update"))
}

pub fn setup(lab: &str, options: &[&str]) -> Result<Setup> {
    let mut setup = Setup::new(lab)?;
    setup.build_disk_image(options)?;
    Ok(setup)
}

/// Boots the disk image, and waits until it is up.
pub fn boot(setup: &Setup) -> Result<Machine<'_>> {
    let machine = setup.boot_from_disk()?;
    machine.wait_for_line(&["machine: up"], 0)?;
    Ok(machine)
}

/// Upgrades the machine, and returns the new version.
pub fn upgrade(setup: &Setup, update: &Path) -> Result<String> {
    let (succeeded, printed) = slipway(setup, &["upgrade", &text(update)])?;
    ensure!(succeeded, "slipway upgrade prints {printed}");
    version(&printed)
}

pub fn version(printed: &str) -> Result<String> {
    let version = printed.lines().find_map(|line| line.strip_prefix("lb1: runs version "));
    version.map(str::to_owned).with_context(|| format!("finding the version in {printed}"))
}
