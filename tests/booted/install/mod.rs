//! Slipway on other people's computers: without caches, without a Debian mirror, and without any network.

mod air_gapped;
mod new_user;
mod snapshot_archive;

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    new_user::trials().into_iter().chain([air_gapped::trial()]).collect()
}

/// Arguments of `unshare` for a script in a new namespace.
fn in_namespace<'a>(namespace: &'a str, script: &'a str) -> impl Iterator<Item = &'a str> {
    let user = (!nix::unistd::geteuid().is_root()).then_some("--map-root-user");
    user.into_iter().chain([namespace, "bash", "-e", "-x", "-o", "pipefail", "-c", script])
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("starting {}", command.get_program().display()))?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let lines: Vec<&str> = printed.lines().collect();
    ensure!(output.status.success(), "{}", lines[lines.len().saturating_sub(60)..].join("\n"));
    Ok(printed)
}
