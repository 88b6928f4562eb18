//! Upgrades that go wrong. After three reboots at most, the machine runs the version before again.
//!
//! The first test with a [`faulty`] version compiles its `init`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::checkout::{change_profile, copy_checkout, shorten_trial};
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::commands::slipway;
use e2e::machine::{Machine, Setup};
use e2e::upgrade::{boot, setup, upgrade};
use e2e::versions::{IN_INITRAMFS, IN_SLOT, changed, faulty, good, is_replaced};
use e2e::{shared, wait};
use fscommon::StreamSlice;
use image_format::disk::{self, ESP, Partition, SLOT_A, SLOT_B};
use image_format::fat::Volume;
use libtest_mimic::Trial;

const LAB: &str = "e2e-bad-upgrade";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Longer than a boot up to PID 1.
const HANG: Duration = Duration::from_secs(5);

/// For User-mode Linux.
pub fn trials() -> Vec<Trial> {
    vec![
        trial("a_version_with_a_kernel_panic_is_replaced", || crashes("exit", "killed by signal 6")),
        trial("a_version_whose_pid_1_crashes_is_replaced", || {
            crashes("crash", "PID 1 has crashed too often")
        }),
        trial("a_version_that_hangs_before_pid_1_is_replaced_after_two_resets", hangs),
        trial("a_version_that_cannot_use_its_disk_is_replaced", without_disk),
        trial("a_version_whose_kubelet_does_not_start_is_replaced", without_kubelet),
        trial("a_version_with_a_flipped_bit_is_replaced", flipped_bit),
        trial("a_machine_with_two_damaged_versions_starts_from_a_medium", both_damaged),
        trial("a_full_boot_partition_stops_an_upgrade_before_the_reboot", full_boot_partition),
        trial("a_wrong_clock_does_not_disturb_an_upgrade", wrong_clock),
        trial("an_upgrade_can_be_repeated_after_the_update_agent_was_killed", killed_agent),
        trial("two_upgrades_at_once_do_not_disturb_each_other", two_at_once),
    ]
}

/// For QEMU, which has firmware and a watchdog.
pub fn on_qemu() -> Vec<Trial> {
    vec![
        trial("the_watchdog_ends_a_version_whose_pid_1_hangs", watchdog),
        trial("a_machine_with_bios_upgrades_and_returns_from_a_bad_version", bios),
        trial("a_machine_boots_after_a_power_cut_at_any_moment_of_an_upgrade", power_cuts),
    ]
}

fn trial(name: &str, test: fn() -> Result<()>) -> Trial {
    shared::alone(&format!("bad_upgrades::faults::{name}"), test)
}

/// Starts `slipway upgrade` in the background.
fn start(setup: &Setup, update: &Path) -> Result<Child> {
    let cluster = text(&setup.path("cluster"));
    let mut command = cli::command(["upgrade", &text(update), "--node", "lb1", "--cluster", &cluster])?;
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("starting slipway upgrade")
}

/// Waits until `slipway upgrade` ends. Returns whether it succeeded, and its messages.
fn finish(command: Child) -> Result<(bool, String)> {
    let output = command.wait_with_output().context("waiting for slipway upgrade")?;
    Ok((output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned()))
}

/// Upgrades until some time after a new console line with this text.
fn interrupt(setup: &Setup, machine: &Machine<'_>, update: &Path, text: &str, after: Duration) -> Result<()> {
    let before = machine.console()?.matches(text).count();
    let mut command = start(setup, update)?;
    let reached = machine.wait_for_line(&[text], before);
    thread::sleep(after);
    command.kill().and_then(|()| command.wait()).context("ending slipway upgrade")?;
    reached.map(drop)
}

/// Upgrades until the machine boots the new version for the first time.
fn begin(setup: &Setup, machine: &Machine<'_>, update: &Path) -> Result<()> {
    interrupt(setup, machine, update, "lab: boot entry", Duration::ZERO)
}

/// Waits until the old version runs and reports the failure of the new one, after three reboots.
fn is_back(setup: &Setup, machine: &Machine<'_>) -> Result<()> {
    wait::until("the machine reports the failure", TIMEOUT, || {
        let (_, status) = slipway(setup, &["upgrade", "--status"])?;
        ensure!(status.contains("has failed: it crashed, hung"), "slipway upgrade --status prints {status}");
        Ok(())
    })?;
    let boots = machine.console()?.matches("lab: boot entry").count();
    ensure!(boots == 4, "the machine has booted {boots} times");
    Ok(())
}

fn crashes(fault: &str, message: &str) -> Result<()> {
    let setup = setup(LAB, &[])?;
    let machine = boot(&setup)?;
    is_replaced(&setup, &faulty(&setup, fault, IN_SLOT)?)?;
    let console = machine.console()?;
    ensure!(console.matches(message).count() >= 2, "the new version has not failed twice:\n{console}");
    is_back(&setup, &machine)
}

/// User-mode Linux has no watchdog, so an operator resets the machine.
fn hangs() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let machine = boot(&setup)?;
    begin(&setup, &machine, &faulty(&setup, "hang", IN_INITRAMFS)?)?;
    for boots in [1, 2] {
        machine.wait_for_line(&["lab: boot entry"], boots)?;
        thread::sleep(HANG);
        machine.order("reset")?;
    }
    is_back(&setup, &machine)?;
    ensure!(machine.console()?.matches("machine: started").count() == 2, "the new version has not hung");
    Ok(())
}

fn watchdog() -> Result<()> {
    let setup = Setup::new(LAB)?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "disk"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    is_replaced(&setup, &faulty(&setup, "hang", IN_SLOT)?)?;
    let started = machine.console()?.matches("machine: started").count();
    ensure!(started == 2, "PID 1 has started {started} times");
    Ok(())
}

fn bios() -> Result<()> {
    let setup = Setup::new(LAB)?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "disk", "--firmware", "bios"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let version = upgrade(&setup, &good(&setup)?)?;
    is_replaced(&setup, &faulty(&setup, "exit", IN_SLOT)?)?;
    // GRUB's own lines cannot be counted: the BIOS puts cursor movements into their words.
    let starts = machine.console()?.matches("stage1: root").count();
    ensure!(starts == 5, "GRUB has started {starts} kernels");
    let (_, status) = slipway(&setup, &["upgrade", "--status"])?;
    ensure!(status.contains(&version), "slipway upgrade --status prints {status}");
    Ok(())
}

fn power_cuts() -> Result<()> {
    let setup = Setup::new(LAB)?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "disk"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let update = good(&setup)?;
    let cuts = [
        ("writing the update", 0),
        ("writing the update", 2000),
        ("checking the update", 0),
        ("is written", 0),
    ];
    for (boots, (step, delay)) in cuts.into_iter().enumerate() {
        interrupt(&setup, &machine, &update, step, Duration::from_millis(delay))?;
        machine.order("power-cycle")?;
        machine.wait_for_line(&["machine: up"], boots + 1)?;
    }
    upgrade(&setup, &update).map(drop)
}

/// Without STATE and DATA the machine gets no config, and thus no network.
fn without_disk() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let machine = boot(&setup)?;
    let update = changed(&setup, |checkout| {
        change_profile(checkout, "services/storage.toml", "\"agent\", \"storage\"", "\"agent\", \"none\"")?;
        shorten_trial(checkout, 1)
    })?;
    is_replaced(&setup, &update)?;
    machine.wait_for_line(&["returning to the version before", "storage"], 0).map(drop)
}

fn without_kubelet() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory for the update")?;
    let (checkout, out) = (directory.path().join("checkout"), directory.path().join("out"));
    copy_checkout(&checkout)?;
    let (program, option) = ("\"/usr/sbin/init\", \"kubelet\"", "\"--removed-option\"");
    change_profile(&checkout, "services/kubelet.toml", program, &format!("{program}, {option}"))?;
    shorten_trial(&checkout, 1)?;
    let build = ["build", "single", "--artifact", "update"];
    cli::run([&build[..], &["--root", &text(&checkout), "--out", &text(&out)]].concat())?;

    let description = include_str!("../../../profiles/examples/single.toml");
    let cluster = Cluster::boot_with(description, &["--driver", "uml", "--boot", "disk"])?;
    let (update, files) = (text(&out.join("single/single.update")), text(&cluster.files()));
    let output = cli::attempt(["upgrade", &update, "--node", "s1", "--cluster", &files])?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(printed.contains("not ready within 1 min") && printed.contains("kubelet"), "{printed}");
    cluster.node_ready("s1", TIMEOUT).map(drop)
}

/// Cuts the machine's power while `change` changes its disk.
fn while_off(machine: &Machine<'_>, change: impl FnOnce() -> Result<()>) -> Result<()> {
    machine.order("kill")?;
    change()?;
    machine.order("start")
}

/// Changes a bit that every boot reads.
fn flip_bit(disk: &Path, slot: &Partition) -> Result<()> {
    let changing = || format!("changing {}", disk.display());
    let file = File::options().read(true).write(true).open(disk).with_context(changing)?;
    let (mut byte, at) = ([0], disk::start(slot));
    file.read_exact_at(&mut byte, at).with_context(changing)?;
    byte[0] ^= 1;
    file.write_all_at(&byte, at).with_context(changing)
}

fn flipped_bit() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let disk = setup.disk_with_image("disk.img")?;
    let machine = setup.boot_from(&disk)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    begin(&setup, &machine, &good(&setup)?)?;
    while_off(&machine, || flip_bit(&disk, &SLOT_B))?;
    machine.wait_for_line(&["is corrupted"], 0)?;
    is_back(&setup, &machine)
}

fn both_damaged() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let disk = setup.disk_with_image("disk.img")?;
    let machine = setup.boot_from(&disk)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    begin(&setup, &machine, &good(&setup)?)?;
    while_off(&machine, || flip_bit(&disk, &SLOT_A).and_then(|()| flip_bit(&disk, &SLOT_B)))?;
    // The new version once more, then the old one again and again.
    machine.wait_for_line(&["lab: boot entry"], 4)?;
    drop(machine);

    // The system comes from another disk, as from an ISO image.
    let machine = setup.boot(Some(&disk))?;
    machine.wait_for_line(&["machine: up"], 0)?;
    ensure!(!machine.console()?.contains("partitioning"), "the machine has lost its data");
    Ok(())
}

/// Leaves no space for a second kernel.
fn fill_boot_partition(disk: &Path) -> Result<()> {
    const DIRECTORY: &str = "EFI/BOOT";
    let filling = || format!("filling the boot partition of {}", disk.display());
    let start = disk::start(&ESP);
    let disk = File::options().read(true).write(true).open(disk).with_context(filling)?;
    let partition = StreamSlice::new(disk, start, start + ESP.bytes).with_context(filling)?;
    let mut volume = Volume::open(partition).with_context(filling)?;
    // A kernel has 40 MiB.
    let space = usize::try_from(ESP.bytes - (64 << 20)).with_context(filling)?;
    let mut files = volume.list(DIRECTORY).with_context(filling)?;
    files.push(volume.store(&vec![0; space]).with_context(filling)?.named("other"));
    volume.replace(DIRECTORY, &files).with_context(filling)
}

fn full_boot_partition() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let disk = setup.disk_with_image("disk.img")?;
    fill_boot_partition(&disk)?;
    let machine = setup.boot_from(&disk)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let (succeeded, printed) = slipway(&setup, &["upgrade", &text(&good(&setup)?)])?;
    ensure!(!succeeded && printed.contains("the boot partition: the volume is full"), "{printed}");
    machine.order("reboot")?;
    machine.wait_for_line(&["machine: up"], 1).map(drop)
}

fn wrong_clock() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let machine = boot(&setup)?;
    // The operator's certificate lasts 90 days.
    machine.fault(&["clock", "+1900h"])?;
    upgrade(&setup, &good(&setup)?)?;
    let (_, log) = slipway(&setup, &["logs", "clock"])?;
    ensure!(log.contains("clock set"), "the clock is right: {log}");
    Ok(())
}

/// Restarts the update agent in the middle of its work.
fn restart_agent(setup: &Setup) -> Result<()> {
    wait::until("the update agent is restarted", TIMEOUT, || {
        let (succeeded, printed) = slipway(setup, &["services", "restart", "update"])?;
        ensure!(succeeded, "{printed}");
        Ok(())
    })
}

fn killed_agent() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let machine = boot(&setup)?;
    let update = good(&setup)?;
    let mut interrupted = 0;
    for step in ["writing the update", "checking the update"] {
        let command = start(&setup, &update)?;
        machine.wait_for_line(&["machine:", step], 0)?;
        restart_agent(&setup)?;
        let (succeeded, printed) = finish(command)?;
        ensure!(succeeded || printed.contains("asking the agent"), "slipway upgrade prints {printed}");
        interrupted += usize::from(!succeeded);
    }
    ensure!(interrupted > 0, "the agent was not killed in time");

    let command = start(&setup, &update)?;
    machine.wait_for_line(&["machine: up"], 1)?;
    restart_agent(&setup)?;
    let (succeeded, printed) = finish(command)?;
    ensure!(succeeded, "{printed}");
    Ok(())
}

fn two_at_once() -> Result<()> {
    let setup = setup(LAB, &[])?;
    let _machine = boot(&setup)?;
    let update = good(&setup)?;
    let mut succeeded = 0;
    for command in [start(&setup, &update)?, start(&setup, &update)?] {
        let (ended_well, printed) = finish(command)?;
        let is_refused = ["in progress", "try again"].iter().any(|reason| printed.contains(reason));
        ensure!(ended_well || is_refused, "slipway upgrade prints {printed}");
        succeeded += usize::from(ended_well);
    }
    ensure!(succeeded > 0, "both upgrades were refused");
    Ok(())
}
