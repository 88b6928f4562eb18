//! Encrypted and mirrored disks.

mod conversion;
mod encryption;
mod mirror;
mod tpm;

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::machine::{Machine, Setup};
use e2e::{cli, wait};
use libtest_mimic::Trial;

use crate::cluster::TIMEOUT;
use crate::shared::alone;
use crate::upgrade::{slipway, text};

pub const UP: &str = "machine: up";

pub fn trials() -> Vec<Trial> {
    vec![
        alone(
            "encryption::an_operator_unlocks_over_a_bond_and_upgrades_do_it_themselves",
            encryption::operator,
        ),
        alone("encryption::tang_unlocks_after_power_cuts_an_outage_and_new_keys", encryption::tang),
        alone("encryption::a_late_config_never_lies_on_a_plain_disk", encryption::late_config),
        alone("encryption::a_cluster_converts_through_power_cuts_and_cryptsetup_opens_it", conversion::test),
        alone("encryption::a_member_of_a_pool_is_unlocked_by_its_name", encryption::member),
        alone("mirror::a_stale_disk_never_wins", mirror::stale),
        alone("mirror::an_encrypted_one_gets_a_new_disk_and_is_reset", mirror::replaced),
    ]
}

pub fn on_qemu() -> Vec<Trial> {
    vec![
        alone("tpm::the_tpm_unlocks_only_the_machines_own_systems", tpm::test),
        alone("tpm::a_stick_installs_a_mirror_that_the_tpm_unlocks", || tpm::installation("usb")),
        alone("tpm::pxe_installs_a_mirror_that_the_tpm_unlocks", || tpm::installation("pxe")),
        alone("mirror::uefi_runs_on_and_boots_without_the_first_disk", || mirror::failure("uefi")),
        alone("mirror::bios_runs_on_and_boots_without_the_first_disk", || mirror::failure("bios")),
    ]
}

pub fn encrypted(description: &str, ways: &str) -> String {
    format!("{description}\n[system]\ndisk-encryption = {{ {ways} }}\n")
}

/// Runs a command for the load balancer.
fn run(setup: &Setup, words: &[&str]) -> Result<String> {
    let (has_succeeded, printed) = slipway(setup, words)?;
    ensure!(has_succeeded, "slipway {words:?} prints {printed}");
    Ok(printed)
}

fn apply(setup: &Setup, from: &str, to: &str) -> Result<String> {
    setup.edit(from, to)?;
    cli::run(["cluster", "apply", &text(&setup.path("cluster"))])
}

fn status(client: &Client, expected: &str) -> Result<()> {
    wait::until(&format!("slipway status shows {expected:?}"), TIMEOUT, || {
        let printed = String::from_utf8(client.attempt(&["status", "--json"])?.stdout)?;
        ensure!(printed.contains(expected), "{printed}");
        Ok(())
    })
}

/// Waits for a console line that appears after `action` has begun.
fn causes<T>(machine: &Machine<'_>, line: &str, action: impl FnOnce() -> Result<T>) -> Result<()> {
    let before = machine.console()?.lines().filter(|it| it.contains(line)).count();
    action()?;
    machine.wait_for_line(&[line], before).map(drop)
}

/// Cuts the power, changes the hardware, and boots up to `line`.
pub fn restart(machine: &Machine<'_>, line: &str, change: impl FnOnce() -> Result<()>) -> Result<()> {
    machine.order("kill")?;
    change()?;
    causes(machine, line, || machine.order("start"))
}

fn resize(disk: &Path, gib: u64) -> Result<()> {
    Ok(File::options().append(true).create(true).open(disk)?.set_len(gib << 30)?)
}

fn blank(disk: &Path, gib: u64) -> Result<()> {
    resize(disk, 0).and_then(|()| resize(disk, gib))
}

/// A line of a private key in a signed config.
fn secret_of(config: &Path) -> Result<String> {
    let payload = cli::run(["config", "show", "--payload", &text(config)])?;
    Ok(payload
        .lines()
        .skip_while(|line| !line.contains("PRIVATE KEY"))
        .nth(2)
        .context("finding a key")?
        .to_owned())
}

fn reveals(disk: &Path, secret: &str) -> Result<bool> {
    let status = Command::new("grep").env("LC_ALL", "C").args(["-qzF", "-e", secret]).arg(disk).status()?;
    ensure!(matches!(status.code(), Some(0 | 1)), "grep ended with {status}");
    Ok(status.success())
}
