//! What firmware, servers and hypervisors do to a machine, and the lab's usual hardware does not.
//!
//! Emulated boots are slow, so each serves several checks, and a failed check does not hide the following ones.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use e2e::cli::{self, text};
use e2e::machine::{Machine, Setup};
use e2e::nodes::link_with;
use e2e::upgrade::{self, Keys};
use e2e::wait::{self, TIMEOUT};
use e2e::{commands, lab_files, shared};
use libtest_mimic::Trial;
use serde_json::{Value, json};

const LAB: &str = "e2e-hardware";
const NMI_PANICS: &str = "[system]\nsysctls = { 'kernel.unknown_nmi_panic' = 1 }\n";
const PANIC: &str = "Kernel panic - not syncing: NMI";

pub fn on_qemu() -> Vec<Trial> {
    vec![
        shared::alone("firmware::the_sbom_lists_the_microcode", sbom),
        shared::alone(
            "firmware::a_server_with_old_uefi_a_bmc_and_a_slow_switch_works_and_keeps_its_panic",
            server,
        ),
        shared::alone("firmware::an_old_disk_is_repaired_and_a_bios_keeps_the_log_of_a_panic", old_disk),
        shared::alone("firmware::the_kernel_can_ask_for_an_orderly_shutdown", orderly_shutdown),
        shared::alone("firmware::updates_for_other_architectures_or_configs_are_refused", updates),
    ]
}

/// Also has the NIC of VMware, and gets its config from a CD.
fn server() -> Result<()> {
    let setup = Setup::described(LAB, |demo| demo.replace("mac = \"52:54:00:4d:00:10\"", ""))?;
    let (disk, cd) = (setup.disk_with_image("disk.img")?, setup.path("config.iso"));
    let cluster = text(&setup.path("cluster"));
    cli::run(["config", "disk", "lb1", "--cluster", &cluster, "--format", "iso", "--output", &text(&cd)])?;
    // The lab attaches this file on a disk of its own.
    let config = fs::read(setup.config())?;
    fs::write(setup.config(), "no config")?;
    let options = ["--boot", "disk", "--ovmf", &old_ovmf()?, "--bmc", "--nic", "vmxnet3"];
    let machine = setup.boot_by_firmware(&[&disk, &cd], &options)?;
    wait::until("QEMU unplugs the cable", TIMEOUT, || machine.fault(&["unplug", "0"]))?;
    fs::write(setup.config(), config)?;
    // A machine that has chosen the USB NIC sees a carrier.
    machine.wait_for_line(&["problem", "52:54:00:4d:00:01", "has no carrier"], 0)?;
    machine.fault(&["--clear"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    ensure!(link_with(&setup.client(), "lb1", "10.77.0.10/24")?["mac"] == "52:54:00:4d:00:01");
    all([
        shows(&setup, &["dmesg"], "cdc_ether"),
        shows(&setup, &["config", "running", "--json"], "/dev/sr0"),
        shows(&setup, &["logs", "network"], "checksum offload is off"),
        uses_the_cpu(&setup),
        has_random_place(&machine),
        survives_nmi(&setup).and_then(|()| keeps_panic_over_power_cut(&setup, &machine)),
    ])
}

fn uses_the_cpu(setup: &Setup) -> Result<()> {
    let messages = commands::slipway(setup, &["dmesg"])?.1;
    let line = messages.lines().find(|line| line.contains("verity: sha256 using"));
    ensure!(line.is_some_and(|line| !line.contains("generic")), "dm-verity says {line:?}");
    Ok(())
}

fn has_random_place(machine: &Machine<'_>) -> Result<()> {
    ensure!(!machine.console()?.contains("disabling physical KASLR"), "the kernel has a fixed place");
    Ok(())
}

fn survives_nmi(setup: &Setup) -> Result<()> {
    send_nmi()?;
    shows(setup, &["dmesg"], "Dazed and confused, but trying to continue")
}

fn keeps_panic_over_power_cut(setup: &Setup, machine: &Machine<'_>) -> Result<()> {
    setup.edit("[network]", &format!("{NMI_PANICS}[network]"))?;
    cli::run(["cluster", "apply", &text(&setup.path("cluster"))])?;
    wait::until("the machine panics", TIMEOUT, || {
        send_nmi()?;
        ensure!(machine.console()?.contains(PANIC), "it runs");
        Ok(())
    })?;
    // The kernel prints nothing when it has written its log, so this waits for the reboot.
    machine.wait_for_line(&["BdsDxe: starting"], 1)?;
    machine.order("power-cycle")?;
    machine.wait_for_line(&["machine: up"], 1)?;
    shows(setup, &["logs", "pstore"], PANIC)
}

fn old_disk() -> Result<()> {
    let setup = Setup::described(LAB, |demo| format!("{demo}{NMI_PANICS}"))?;
    let disk = setup.disk_with_image("disk.img")?;
    // Earlier versions marked the protective entry as active, and had no second one.
    let file = File::options().write(true).open(&disk)?;
    file.write_all_at(&[0x80], 446).and_then(|()| file.write_all_at(&[0; 16], 462))?;
    let old_uefi = ["--boot", "disk", "--ovmf", &old_ovmf()?];
    setup
        .boot_by_firmware(&[&disk], &old_uefi)?
        .wait_for_line(&["BdsDxe: failed to load", "Not Found"], 0)?;

    let machine = setup
        .boot_by_firmware(&[&disk], &["--boot", "disk", "--firmware", "bios", "--memory", "lb1=2048"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    machine.wait_for_line(&["repaired the MBR of /dev/vda"], 0)?;
    // KASLR sometimes puts the kernel where the log is.
    for boots in 1..=3 {
        send_nmi()?;
        machine.wait_for_line(&["machine: up"], boots)?;
        if machine.console()?.contains("the previous boot crashed") {
            break;
        }
    }
    shows(&setup, &["logs", "pstore"], PANIC)?;
    drop(machine);
    setup.boot_by_firmware(&[&disk], &old_uefi)?.wait_for_line(&["EFI stub"], 0).map(drop)
}

/// No device of QEMU makes the kernel run /sbin/poweroff, as Hyper-V does. The kernel starts modprobe in the same way, so
/// the test names poweroff in its place, and asks for a module.
fn orderly_shutdown() -> Result<()> {
    let sysctls = "'kernel.poweroff_cmd' = '/sbin/poweroff', 'net.ipv4.tcp_congestion_control' = 'vegas'";
    let setup = Setup::described(LAB, |demo| format!("{demo}[system]\nsysctls = {{ {sysctls} }}"))?;
    setup.change_config("kernel.poweroff_cmd", "kernel.modprobe")?;
    let machine = setup.boot_by_firmware(&[], &[])?;
    machine.wait_for_line(&["machine: shutting down (power off)"], 0)?;
    machine.wait_for_line(&["switched itself off"], 0).map(drop)
}

fn sbom() -> Result<()> {
    let sbom = fs::read_to_string(cli::root().join("out/lb/sbom.spdx.json"))?;
    ensure!(["amd64", "intel"].iter().all(|it| sbom.contains(&format!("pkg:deb/debian/{it}-microcode@"))));
    Ok(())
}

fn updates() -> Result<()> {
    let setup = Setup::described(LAB, |demo| format!("{demo}[system]\nguest-agents = ['qemu']"))?;
    let (own, other) = (Keys::of(&[])?, Keys::of(&[&text(&setup.path("keys"))])?);
    let plain = upgrade::build(&setup, "plain", &own, &[&own, &other], &[])?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "disk", "--firmware", "bios"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let answer = |update: &Path, expected| shows(&setup, &["upgrade", &text(update), "--dry-run"], expected);
    let with = |from, to| with_header(&setup, &plain, from, to);
    all([
        answer(&plain, "lacks qemu-guest-agent"),
        answer(&with("components=", "components=qemu-guest-agent")?, "accepts version"),
        // Like an update of an earlier release.
        answer(&with(" components=", "")?, "accepts version"),
        answer(&with("{", "{\"arch\":\"aarch64\",")?, "is for the architecture aarch64"),
    ])
}

/// A copy of an update, signed after a change of its header.
fn with_header(setup: &Setup, update: &Path, from: &str, to: &str) -> Result<PathBuf> {
    let (bytes, path) = (fs::read(update)?, setup.path("changed.update"));
    let at = bytes.windows(from.len()).position(|part| part == from.as_bytes());
    let at = at.with_context(|| format!("finding {from:?} in {}", update.display()))?;
    fs::write(&path, [&bytes[..at], to.as_bytes(), &bytes[at + from.len()..]].concat())?;
    cli::run(["keys", "sign", &text(&path)])?;
    Ok(path)
}

/// The directory of OVMF 2020.11.
fn old_ovmf() -> Result<String> {
    let root = text(&cli::root().join("tests/booted/firmware/old-firmware"));
    let (out, build) =
        (tempfile::tempdir()?, ["--json", "--root", &root, "build", "--component", "ovmf-2020"]);
    let built = cli::run([&build[..], &["--out", &text(out.path())]].concat())?;
    let mut events = built.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let directory = events.find_map(|event| event["directory"].as_str().map(str::to_owned));
    Ok(format!("{}/files/usr/share/OVMF", directory.context("slipway build names no directory")?))
}

/// Waits until a command prints `expected` about the machine.
fn shows(setup: &Setup, command: &[&str], expected: &str) -> Result<()> {
    wait::until(&format!("slipway {} prints {expected:?}", command.join(" ")), TIMEOUT, || {
        let (_, printed) = commands::slipway(setup, command)?;
        ensure!(printed.contains(expected), "it prints {printed}");
        Ok(())
    })
}

/// As the NMI button of a server does.
fn send_nmi() -> Result<()> {
    let running = fs::read(lab_files::lab_directory(LAB)?.join("running.json"))?;
    let running: Value = serde_json::from_slice(&running)?;
    let run = Path::new(running["run"].as_str().context("the lab has no directory for sockets")?);
    let monitor = UnixStream::connect(run.join("lb1/run/qmp")).context("connecting to QEMU")?;
    monitor.set_read_timeout(Some(TIMEOUT))?;
    let mut lines = BufReader::new(&monitor).lines().map_while(Result::ok);
    for command in ["qmp_capabilities", "inject-nmi"] {
        writeln!(&monitor, "{}", json!({ "execute": command }))?;
        ensure!(lines.any(|line| line.contains("\"return\"")), "QEMU refuses {command}");
    }
    Ok(())
}

fn all(checks: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let errors: Vec<String> =
        checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n\n"));
    Ok(())
}
