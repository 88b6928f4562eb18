//! Upgrades and reboots without the firmware, under QEMU.

use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cli::text;
use e2e::commands::slipway;
use e2e::machine::{Machine, Setup};
use e2e::shared;
use e2e::versions::{IN_SLOT, faulty, good, is_replaced};
use libtest_mimic::Trial;

const LOADED: &str = "kexec starts version";
/// UEFI prints this at each boot.
const FIRMWARE: &str = "BdsDxe: starting";
/// With the lab's 256 MiB, a load balancer has no room for the next kernel.
const MEMORY: &str = "--memory=lb1=512";

pub fn on_qemu() -> Vec<Trial> {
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
fn jumps(machine: &Machine<'_>, setup: &Setup, words: &[&str]) -> Result<bool> {
    let count = |text: &str| anyhow::Ok(machine.console()?.matches(text).count());
    let (boots, ups, downs) = (count(FIRMWARE)?, count("machine: up")?, count("shutting down (reboot)")?);
    let away = thread::scope(|scope| {
        let command = scope.spawn(|| slipway(setup, words));
        let away = machine.wait_for_line(&["shutting down (reboot)"], downs).and_then(|_| {
            let started = Instant::now();
            machine.wait_for_line(&["machine: up"], ups).map(|_| started.elapsed())
        });
        let (succeeded, printed) = command.join().ok().context("the command has panicked")??;
        ensure!(succeeded, "{printed}");
        away
    })?;
    let has_jumped = count(FIRMWARE)? == boots;
    println!(
        "{}, {} kexec: {} s away",
        words[0],
        if has_jumped { "with" } else { "without" },
        away.as_secs()
    );
    Ok(has_jumped)
}

fn secure_boot() -> Result<()> {
    let mut setup = setup()?;
    setup.build_signed_image()?;
    let update = text(&good(&setup)?);
    let machine = setup.boot_by_firmware(&[], &["--boot", "disk", "--secure-boot", MEMORY])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let jumps = |words: &[&str]| jumps(&machine, &setup, words);
    let print = |words: &[&str]| slipway(&setup, words).map(|(_, printed)| printed);
    let running = || {
        Ok::<_, anyhow::Error>(
            Client::admin(&setup.path("cluster")).reply("lb1", &["upgrade", "--status"])?["version"].take(),
        )
    };
    let why = || print(&["logs", "kexec", "--boot", "1"]);
    ensure!(!jumps(&["upgrade", &update])?, "the first kernel has no key for the next one");
    let version = running()?;
    ensure!(jumps(&["reboot", "--force"])?, "{}", why()?);
    ensure!(!jumps(&["rollback", "--force"])?);
    ensure!(running()? != version, "the rollback has not changed the version");
    ensure!(jumps(&["upgrade", &update])?, "{}", why()?);
    let log = print(&["dmesg"])?;
    ensure!(log.contains("Kernel is locked down"), "the new kernel has lost Secure Boot:\n{log}");
    ensure!(!jumps(&["reboot", "--force", "--firmware"])?);
    ensure!(running()? == version, "the firmware has started another version");
    Ok(())
}

fn bad_version() -> Result<()> {
    let setup = setup()?;
    let update = faulty(&setup, "exit", IN_SLOT)?;
    for (firmware, by_uefi) in [("uefi", 3), ("bios", 0)] {
        let machine = setup.boot_by_firmware(&[], &["--boot", "disk", "--firmware", firmware, MEMORY])?;
        machine.wait_for_line(&["machine: up"], 0)?;
        is_replaced(&setup, &update)?;
        let console = machine.console()?;
        let counts = [LOADED, FIRMWARE, "stage1: root"].map(|text| console.matches(text).count());
        let said: Vec<&str> = console.lines().filter(|line| line.contains("kexec")).collect();
        ensure!(
            counts == [1, by_uefi, 4],
            "with {firmware}, jumps, boots and starts are {counts:?}: {said:#?}"
        );
    }
    Ok(())
}
