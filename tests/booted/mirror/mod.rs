//! Two system disks. The serial of the stored config shows which one has won.

mod losses;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use e2e::cli::text;
use e2e::commands::{apply, run, status};
use e2e::console::{UP, causes, restart};
use e2e::descriptions::{self, encrypted};
use e2e::disks::{blank, resize};
use e2e::machine::{Machine, Setup};
use e2e::shared::alone;
use e2e::{lab_files, versions};
use libtest_mimic::Trial;
use serde_json::{Value, json};

/// The disks of User-mode Linux have no serial numbers.
const BY_SIZE: &str = "disk.size = '3 GiB'\nmirror.size = '4 GiB'";
const REBUILDING: &str = "rebuilding the mirror";
const WHOLE: &str = "the mirror is whole";

pub fn trials() -> Vec<Trial> {
    let mut trials = vec![
        alone("mirror::a_stale_disk_never_wins", stale),
        alone("mirror::an_encrypted_one_gets_a_new_disk_and_is_reset", replaced),
    ];
    trials.extend(losses::trials());
    trials
}

pub fn on_qemu() -> Vec<Trial> {
    vec![
        alone("mirror::uefi_runs_on_and_boots_without_the_first_disk", || failure("uefi")),
        alone("mirror::bios_runs_on_and_boots_without_the_first_disk", || failure("bios")),
    ]
}

/// The third one is no disk of the machine, and takes the place of one that is away.
fn prepare(lab: &str, describe: impl Fn(&str) -> String) -> Result<(Setup, [PathBuf; 3])> {
    let mut setup = Setup::described(lab, describe)?;
    setup.build_disk_image(&[])?;
    let disks = [setup.disk_with_image("first")?, setup.path("second"), setup.path("shelf")];
    disks.iter().zip([3, 4, 1]).try_for_each(|(disk, gib)| resize(disk, gib))?;
    Ok((setup, disks))
}

fn swap(a: &Path, b: &Path) -> Result<()> {
    let between = &a.with_extension("moved");
    [(a, between.as_path()), (b, a), (between, b)].iter().try_for_each(|(from, to)| Ok(fs::rename(from, to)?))
}

fn write(setup: &Setup) -> Result<()> {
    apply(setup, "resolvers = [", "resolvers = ['10.77.0.2', ").map(drop)
}

fn state(setup: &Setup) -> Result<Value> {
    let client = &setup.client();
    status(client, "\"waiting_for\": []")?;
    Ok(json!([
        client.reply("lb1", &["status"])?["config_serial"],
        client.reply("lb1", &["upgrade", "--status"])?["version"]
    ]))
}

/// The rebuild may be over when the system is copied, so the cuts in it come first.
fn cut_rebuilds(machine: &Machine<'_>) -> Result<()> {
    for line in [REBUILDING, REBUILDING, "copying the system"] {
        restart(machine, line, || Ok(()))?;
    }
    restart(machine, WHOLE, || Ok(()))
}

fn stale() -> Result<()> {
    let (setup, [first, second, shelf]) =
        &prepare("e2e-stale", |demo| descriptions::described(demo, "", "# disks"))?;
    let (machine, client) = (&setup.boot_by_uml(&[first, second], &["--boot=disk"])?, &setup.client());
    machine.wait_for_line(&[UP], 0)?;
    ensure!(apply(setup, "# disks", BY_SIZE)?.contains("reboot it"));
    cut_rebuilds(machine)?;
    let old = state(setup)?;

    // The lab boots from the first place.
    restart(machine, UP, || swap(first, shelf).and_then(|()| swap(first, second)))?;
    status(client, "the mirror has one disk: no other disk has")?;
    ensure!(state(setup)? == old);
    run(setup, &["upgrade", &text(&versions::good(setup)?)])?;
    write(setup)?;
    let new = state(setup)?;
    restart(machine, WHOLE, || swap(first, second).and_then(|()| swap(first, shelf)))?;
    ensure!(state(setup)? == new && new[0] != old[0] && new[1] != old[1]);

    restart(machine, UP, || swap(second, shelf))?;
    ensure!(state(setup)? == new);
    restart(machine, UP, || swap(first, shelf))?;
    restart(machine, "has run alone", || swap(second, shelf))?;
    status(client, "boot once with only the one to keep")?;
    restart(machine, UP, || swap(second, shelf))?;
    restart(machine, UP, || swap(second, shelf))?;
    status(client, "stays untouched; run slipway disk wipe")?;
    client.text(&["disk", "wipe", "lb1", "ubdb", "--yes"])?;
    restart(machine, WHOLE, || Ok(()))?;

    state(setup)?;
    ensure!(
        apply(setup, "mirror.size", "# size")
            .is_err_and(|error| error.to_string().contains("with one disk first"))
    );
    restart(machine, UP, || swap(second, shelf))?;
    state(setup).and_then(|_| apply(setup, "# ", "# "))?;
    restart(machine, UP, || swap(second, shelf))?;
    state(setup)?;
    client.text(&["disk", "wipe", "lb1", "ubdb", "--yes"]).map(drop)
}

fn replaced() -> Result<()> {
    let (setup, [first, second, _]) =
        &prepare("e2e-replaced", |demo| encrypted(&descriptions::described(demo, "", BY_SIZE), ""))?;
    let (machine, client) = (&setup.boot_by_uml(&[first, second], &["--boot=disk"])?, &setup.client());
    let unlock = || status(client, "locked: ").and_then(|()| run(setup, &["unlock", "--yes"]));
    machine.wait_for_line(&[WHOLE], 0)?;
    state(setup)?;
    run(setup, &["upgrade", &text(&versions::good(setup)?)])?;
    write(setup)?;
    let before = state(setup)?;
    restart(machine, "locked: ", || blank(first, 5).and_then(|()| swap(first, second)))?;
    unlock()?;
    ensure!(state(setup)? == before);
    apply(setup, "3 GiB", "5 GiB")?;
    causes(machine, WHOLE, || run(setup, &["reboot", "--force"]).and_then(|_| unlock()))?;
    let before = state(setup)?;
    restart(machine, "locked: ", || swap(first, second))?;
    unlock()?;
    ensure!(state(setup)? == before);
    run(setup, &["rollback", "--force"])?;
    ensure!(state(setup)?[1] != before[1]);

    // The config disk still selects the smaller disk as the second one.
    causes(machine, "encrypting its new disk", || client.text(&["reset", "lb1", "--force", "--yes"]))?;
    status(client, "/dev/ubdb is smaller than /dev/ubda")
}

fn failure(firmware: &str) -> Result<()> {
    let lab = &format!("e2e-mirror-{firmware}");
    let (setup, [first, second, _]) = &prepare(lab, |demo| {
        descriptions::described(demo, "", "disk.serial = 'disk0'\nmirror.serial = 'disk1'")
    })?;
    let machine = &setup
        .boot_by_firmware(&[first, second], &["--boot=disk", "--firmware", firmware, "--memory=lb1=512"])?;
    machine.wait_for_line(&[WHOLE], 0)?;
    state(setup)?;
    destroy_first_disk(lab)?;
    // No boot reads this file, so it is not in memory.
    run(setup, &["read", "/usr/share/slipway/sbom.spdx.json"])?;
    write(setup)?;
    status(&setup.client(), "the mirror has one disk: /dev/vda has failed")?;
    let before = state(setup)?;
    ensure!(machine.console()?.matches(UP).count() == 1, "the machine has rebooted");
    // SeaBIOS tries only one disk.
    restart(machine, WHOLE, || {
        blank(first, 3).and_then(|()| if firmware == "bios" { swap(first, second) } else { Ok(()) })
    })?;
    ensure!(state(setup)? == before);
    Ok(())
}

/// Each request fails afterwards.
fn destroy_first_disk(lab: &str) -> Result<()> {
    let monitor = UnixStream::connect(lab_files::sockets(lab)?.join("qmp"))?;
    let mut answers = BufReader::new(&monitor)
        .lines()
        .skip(1)
        .filter(|line| !line.as_ref().is_ok_and(|it| it.contains("\"event\"")));
    for (command, arguments) in
        [("qmp_capabilities", json!({})), ("block_resize", json!({ "node-name": "disk0", "size": 0 }))]
    {
        writeln!(&monitor, "{}", json!({ "execute": command, "arguments": arguments }))?;
        let answer = answers.next().context("QEMU has ended")??;
        ensure!(answer.contains("\"return\""), "{answer}");
    }
    Ok(())
}
