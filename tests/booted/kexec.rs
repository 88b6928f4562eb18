//! Upgrades and reboots without the firmware, under QEMU.

use std::time::Instant;

use anyhow::{Result, ensure};
use e2e::machine::{Machine, Setup};
use libtest_mimic::Trial;

use crate::bad_upgrade::{IN_SLOT, faulty, good, is_replaced};
use crate::shared;
use crate::upgrade::{slipway, upgrade};

const LOADED: &str = "kexec starts version";
/// UEFI prints this at each boot.
const FIRMWARE: &str = "BdsDxe: starting";

pub fn trials() -> Vec<Trial> {
    vec![
        shared::alone(
            "kexec::a_machine_with_secure_boot_reboots_and_upgrades_without_its_firmware",
            secure_boot,
        ),
        shared::alone(
            "kexec::a_bad_version_gets_its_second_try_from_the_boot_loader_and_is_replaced",
            bad_version,
        ),
    ]
}

fn setup() -> Result<Setup> {
    Setup::described("e2e-kexec", |demo| format!("{demo}\n[system]\nkexec = true\n"))
}

/// Runs a command that reboots the machine. Returns whether it has jumped.
fn jumps(machine: &Machine<'_>, what: &str, command: impl FnOnce() -> Result<()>) -> Result<bool> {
    let count = |text: &str| anyhow::Ok(machine.console()?.matches(text).count());
    let (boots, ups, downs) = (count(FIRMWARE)?, count("machine: up")?, count("shutting down (reboot)")?);
    command()?;
    machine.wait_for_line(&["shutting down (reboot)"], downs)?;
    let started = Instant::now();
    machine.wait_for_line(&["machine: up"], ups)?;
    let has_jumped = count(FIRMWARE)? == boots;
    println!(
        "{what}, {} kexec: {} s away",
        if has_jumped { "with" } else { "without" },
        started.elapsed().as_secs()
    );
    Ok(has_jumped)
}

fn reboot(setup: &Setup, options: &[&str]) -> Result<()> {
    let (succeeded, printed) = slipway(setup, &[&["reboot", "--force"], options].concat())?;
    ensure!(succeeded, "{printed}");
    Ok(())
}

fn secure_boot() -> Result<()> {
    let mut setup = setup()?;
    setup.build_signed_image()?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "disk", "--secure-boot"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let why = || slipway(&setup, &["logs", "kexec", "--boot", "1"]).map(|(_, log)| log);
    ensure!(
        !jumps(&machine, "the first reboot", || reboot(&setup, &[]))?,
        "the kernel has no key for the next one"
    );
    ensure!(jumps(&machine, "a reboot", || reboot(&setup, &[]))?, "{}", why()?);
    ensure!(!jumps(&machine, "a reboot", || reboot(&setup, &["--firmware"]))?);
    let update = good(&setup)?;
    let (before, started) = (machine.console()?.matches(FIRMWARE).count(), Instant::now());
    let version = upgrade(&setup, &update)?;
    println!("an upgrade with kexec: {} s", started.elapsed().as_secs());
    ensure!(machine.console()?.matches(FIRMWARE).count() == before, "{}", why()?);
    let (_, log) = slipway(&setup, &["dmesg"])?;
    ensure!(log.contains("Kernel is locked down"), "the new kernel has lost Secure Boot:\n{log}");
    ensure!(!jumps(&machine, "a reboot", || reboot(&setup, &["--firmware"]))?);
    ensure!(slipway(&setup, &["version"])?.1.contains(&version), "the firmware has started another version");
    Ok(())
}

fn bad_version() -> Result<()> {
    let setup = setup()?;
    let update = faulty(&setup, "exit", IN_SLOT)?;
    for (firmware, by_uefi) in [("uefi", 3), ("bios", 0)] {
        let machine = setup.boot_by_firmware(&[], &["--boot", "disk", "--firmware", firmware])?;
        machine.wait_for_line(&["machine: up"], 0)?;
        is_replaced(&setup, &update)?;
        let console = machine.console()?;
        let counts = [LOADED, FIRMWARE, "stage1: root"].map(|text| console.matches(text).count());
        ensure!(counts == [1, by_uefi, 4], "with {firmware}, jumps, boots and starts are {counts:?}");
    }
    Ok(())
}
