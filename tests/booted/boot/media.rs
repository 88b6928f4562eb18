//! Boots machines by firmware under QEMU, as real machines do, and one by the lab's boot loader. `docs/reference/compatibility.md`
//! lists what the tests cover.
//!
//! Most boot a load balancer, the smallest role.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::machine::{Machine, Setup, copy};
use e2e::shared;
use libtest_mimic::Trial;
use serde_json::Value;

/// A way to boot, as options of `slipway lab up`, and the device that the machine finds its root file system on. The kernel
/// numbers disks in the order in which they answer.
const PATHS: [(&str, &[&str], &str); 7] = [
    (
        "a_disk_image_boots_from_nvme_with_an_intel_nic",
        &["--boot", "disk", "--disk-bus", "nvme", "--nic", "e1000e"],
        "/dev/nvme",
    ),
    (
        "a_disk_image_boots_from_ahci_with_an_intel_nic",
        &["--boot", "disk", "--disk-bus", "ahci", "--nic", "e1000e"],
        "/dev/sd",
    ),
    ("a_disk_image_boots_by_bios", &["--boot", "disk", "--firmware", "bios"], "/dev/vda2"),
    ("an_iso_image_boots_from_cd_by_uefi", &["--boot", "iso"], "/dev/loop0"),
    ("an_iso_image_boots_from_a_usb_stick_by_uefi", &["--boot", "usb"], "/dev/loop0"),
    ("an_iso_image_boots_from_cd_by_bios", &["--boot", "iso", "--firmware", "bios"], "/dev/loop0"),
    ("an_iso_image_boots_from_a_usb_stick_by_bios", &["--boot", "usb", "--firmware", "bios"], "/dev/loop0"),
];

type Test = fn() -> Result<()>;

const TESTS: [(&str, Test); 8] = [
    ("a_used_disk_is_cleared_installed_to_and_reset", installation),
    ("a_machine_with_bios_boots_from_the_disk_that_it_was_installed_to", installation_by_bios),
    ("secure_boot_starts_a_signed_kernel_and_refuses_an_altered_one", secure_boot),
    // Disks that a machine must not touch, or must choose from.
    ("the_first_boot_of_a_disk_image_leaves_other_disks_alone", first_boot),
    ("two_blank_disks_need_a_choice", two_blank_disks),
    ("a_selected_disk_is_used_and_the_other_one_is_not", selected_disk),
    ("a_disk_of_another_cluster_stays_untouched", disk_of_another_cluster),
    ("a_medium_starts_a_new_disk_image_rather_than_using_a_blank_disk", new_disk_image),
];

pub fn on_qemu() -> Vec<Trial> {
    let paths = PATHS.map(|(name, options, root)| trial(name, move || boots(options, root)));
    let others = TESTS.map(|(name, test)| trial(name, test));
    paths.into_iter().chain(others).collect()
}

/// For User-mode Linux.
pub fn without_firmware() -> Trial {
    trial("a_disk_image_boots_under_user_mode_linux_at_each_start", disk_without_firmware)
}

fn trial(name: &str, test: impl FnOnce() -> Result<()> + Send + 'static) -> Trial {
    shared::alone(&format!("boot::media::{name}"), test)
}

fn boots(options: &[&str], root: &str) -> Result<()> {
    let setup = Setup::new("e2e-firmware")?;
    is_up(&setup.boot_by_firmware(&[], options)?, root)
}

fn is_up(machine: &Machine<'_>, root: &str) -> Result<()> {
    is_up_again(machine, root, 0)
}

fn is_up_again(machine: &Machine<'_>, root: &str, boots_before: usize) -> Result<()> {
    machine.wait_for_line(&["stage1: root", "verified on", root], boots_before)?;
    machine.wait_for_line(&["machine: up"], boots_before).map(|_| ())
}

fn disk_without_firmware() -> Result<()> {
    const LARGER: u64 = 12 << 30;
    let mut setup = Setup::new("e2e-disk-image")?;
    setup.build_disk_image(&[])?;
    let disk = setup.disk_with_image("disk.img")?;
    let machine = setup.boot_from(&disk)?;
    is_up(&machine, "/dev/ubda2")?;
    let preparations = || anyhow::Ok(machine.console()?.matches("machine: preparing").count());
    let first = preparations()?;
    for (boots, order) in ["reboot", "power-cycle"].into_iter().enumerate() {
        if order == "power-cycle" {
            let growing = || format!("growing {}", disk.display());
            File::options()
                .write(true)
                .open(&disk)
                .and_then(|disk| disk.set_len(LARGER))
                .with_context(growing)?;
        }
        machine.order(order)?;
        machine.wait_for_line(&["lab: boot entry slipway-"], boots + 1)?;
        is_up_again(&machine, "/dev/ubda2", boots + 1)?;
    }
    ensure!(first > 0 && preparations()? == first, "the disk was prepared again");
    machine.wait_for_line(&["/dev/ubda has grown"], 0)?;
    let mounts = setup.client().reply("lb1", &["mounts"])?;
    let is_var = |mount: &&Value| mount["target"] == "/var";
    let var = mounts["mounts"].as_array().and_then(|mounts| mounts.iter().find(is_var));
    let size = var.and_then(|var| var["size_bytes"].as_u64()).unwrap_or_default();
    // The system has less than 3 GiB.
    ensure!(size > LARGER - (3 << 30), "/var has {size} bytes");
    Ok(())
}

/// Adds a line to the load balancer's entry in the description of the cluster.
fn with(line: &str) -> impl Fn(&str) -> String {
    move |description| description.replacen("role = \"lb\"", &format!("role = \"lb\"\n{line}"), 1)
}

/// The way of an operator with a server that has been in use before.
fn installation() -> Result<()> {
    let lines = "install = true\nwipe = true\ndisk = { serial = \"disk0\" }";
    let setup = Setup::described("e2e-install", with(lines))?;
    let (disk, other) = (setup.used_disk("disk.img")?, setup.used_disk("other.img")?);
    let before = setup.path("before.img");
    copy(&other, &before)?;
    let machine = setup.boot_by_firmware(&[&disk, &other], &["--boot", "usb"])?;
    machine.wait_for_line(&["machine: clearing /dev/vda, which holds an MBR partition table"], 0)?;
    is_up(&machine, "/dev/loop0")?;
    machine.wait_for_line(&["installed on /dev/vda", "the next boot is from the disk"], 0)?;
    is_same(&other, &before)?;

    let client = setup.client();
    for (name, why) in [("vda", "is in use"), ("vdb1", "only whole disks")] {
        let output = client.attempt(&["disk", "wipe", "lb1", name, "--yes"])?;
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success() && error.contains(why), "{name}: {error}");
    }
    client.text(&["disk", "wipe", "lb1", "vdb", "--yes"])?;
    let disks = client.text(&["disks"])?;
    ensure!(disks.lines().any(|line| line.contains("vdb") && line.contains("nothing")), "{disks}");

    // The USB stick is still there. Firmware prefers it, unless the installation has added a boot entry.
    machine.order("reboot")?;
    machine.wait_for_line(&["stage1: root", "verified on", "/dev/vda2"], 0)?;
    machine.wait_for_line(&["machine: up"], 1)?;
    let console = machine.console()?;
    let second_boot = console.rsplit("stage1: root").next().unwrap_or_default();
    for step in ["partitioning", "clearing"] {
        ensure!(!second_boot.contains(step), "{step} again");
    }
    client.text(&["reset", "lb1", "--yes"])?;
    machine.wait_for_line(&["machine: resetting the machine"], 0)?;
    // The disk with its first config is still attached.
    is_up_again(&machine, "/dev/vda2", 1)
}

fn installation_by_bios() -> Result<()> {
    let setup = Setup::described("e2e-install-bios", with("install = true"))?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "iso", "--firmware", "bios"])?;
    is_up(&machine, "/dev/loop0")?;
    machine.wait_for_line(&["installed on /dev/vda"], 0)?;
    // The CD is still there.
    machine.order("reboot")?;
    machine.wait_for_line(&["stage1: root", "verified on", "/dev/vda2"], 0)?;
    machine.wait_for_line(&["machine: up"], 1).map(drop)
}

fn secure_boot() -> Result<()> {
    let mut setup = Setup::new("e2e-secure-boot")?;
    setup.build_signed_image()?;
    let options = ["--boot", "disk", "--secure-boot"];
    let machine = setup.boot_by_firmware(&[&setup.disk_with_image("disk.img")?], &options)?;
    machine.wait_for_line(&["UEFI Secure Boot is enabled"], 0)?;
    is_up(&machine, "/dev/vda2")?;
    drop(machine);

    let altered = setup.disk_with_image("altered.img")?;
    change_kernel_arguments(&altered)?;
    let machine = setup.boot_by_firmware(&[&altered], &options)?;
    machine.wait_for_line(&["Error loading", "Access denied"], 0)?;
    ensure!(!machine.console()?.contains("EFI stub"), "the kernel was started");
    Ok(())
}

/// Changes the root hash on the command line in the unified kernel image.
fn change_kernel_arguments(disk: &Path) -> Result<()> {
    const ARGUMENT: &str = "slipway.root=";
    let found = Command::new("grep")
        .args(["--text", "--byte-offset", "--only-matching", "--max-count=1", "--fixed-strings", ARGUMENT])
        .arg(disk)
        .output()
        .context("starting grep")?;
    let found = String::from_utf8_lossy(&found.stdout).into_owned();
    let offset = found.split(':').next().and_then(|number| number.parse::<u64>().ok());
    let offset = offset.with_context(|| format!("{} has no kernel arguments", disk.display()))?;
    let changing = || format!("changing {}", disk.display());
    let file = File::options().read(true).write(true).open(disk).with_context(changing)?;
    let (mut digit, at) = ([0], offset + ARGUMENT.len() as u64);
    file.read_exact_at(&mut digit, at).with_context(changing)?;
    digit[0] ^= 1;
    file.write_all_at(&digit, at).with_context(changing)
}

fn first_boot() -> Result<()> {
    let setup = Setup::new("e2e-first-boot")?;
    let (disk, other) = (setup.disk_with_image("disk.img")?, setup.blank_disk("other.img")?);
    let machine = setup.boot_by_firmware(&[&disk, &other], &["--boot", "disk"])?;
    machine.wait_for_line(&["machine: preparing /dev/vda for its first boot"], 0)?;
    is_up(&machine, "/dev/vda2")?;
    drop(machine);
    let machine = setup.boot_by_firmware(&[&disk, &other], &["--boot", "disk"])?;
    is_up(&machine, "/dev/vda2")?;
    ensure!(!machine.console()?.contains("preparing /dev/vda"), "the disk was prepared again");
    is_blank(&other)
}

fn two_blank_disks() -> Result<()> {
    let setup = Setup::new("e2e-two-disks")?;
    let (one, other) = (setup.blank_disk("one.img")?, setup.blank_disk("other.img")?);
    let machine = setup.boot_by_firmware(&[&one, &other], &["--boot", "iso"])?;
    machine.wait_for_line(&["problem: several disks are blank", "select one by"], 0)?;
    is_blank(&one)?;
    is_blank(&other)
}

fn selected_disk() -> Result<()> {
    // The CD is disk1.
    let setup = Setup::described("e2e-selected-disk", with("disk = { serial = \"disk2\" }"))?;
    let (one, other) = (setup.blank_disk("one.img")?, setup.blank_disk("other.img")?);
    let machine = setup.boot_by_firmware(&[&one, &other], &["--boot", "iso"])?;
    machine.wait_for_line(&["machine: partitioning /dev/vdb"], 0)?;
    is_up(&machine, "/dev/loop0")?;
    is_blank(&one)
}

fn disk_of_another_cluster() -> Result<()> {
    let first = Setup::new("e2e-cluster-a")?;
    let disk = first.blank_disk("disk.img")?;
    is_up(&first.boot_by_firmware(&[&disk], &["--boot", "iso"])?, "/dev/loop0")?;
    let before = first.path("before.img");
    copy(&disk, &before)?;
    let second =
        Setup::described("e2e-cluster-b", |demo| demo.replacen("name = \"demo\"", "name = \"other\"", 1))?;
    let machine = second.boot_by_firmware(&[&disk], &["--boot", "iso"])?;
    machine.wait_for_line(
        &["problem: no disk of this machine: /dev/vda ", "belongs to lb1 of cluster demo"],
        0,
    )?;
    is_same(&disk, &before)
}

/// The image has the same version as the medium.
fn new_disk_image() -> Result<()> {
    let setup = Setup::new("e2e-new-image")?;
    let (blank, image) = (setup.blank_disk("blank.img")?, setup.disk_with_image("image.img")?);
    let machine = setup.boot_by_firmware(&[&blank, &image], &["--boot", "iso"])?;
    machine.wait_for_line(&["machine: preparing /dev/vdb for its first boot"], 0)?;
    is_up(&machine, "/dev/vdb2")?;
    is_blank(&blank)
}

/// A sparse file has no blocks until something is written to it.
fn is_blank(disk: &Path) -> Result<()> {
    let blocks = disk.metadata().with_context(|| format!("reading {}", disk.display()))?.blocks();
    ensure!(blocks == 0, "{} was written to", disk.display());
    Ok(())
}

fn is_same(disk: &Path, before: &Path) -> Result<()> {
    let status = Command::new("cmp").args([disk, before]).status().context("starting cmp")?;
    ensure!(status.success(), "{} was changed", disk.display());
    Ok(())
}
