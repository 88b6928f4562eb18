//! swtpm and OVMF with Secure Boot.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cli::{self, text};
use e2e::commands::{run, status};
use e2e::console::{UP, causes, restart};
use e2e::descriptions::{self, encrypted};
use e2e::disks::{blank, resize};
use e2e::machine::Setup;
use e2e::shared::alone;
use e2e::{lab_files, qemu_wrapper, versions};
use image_format::disk::{self, ESP, SLOT_B};
use libtest_mimic::Trial;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

const LAB: &str = "e2e-tpm";
const UNLOCKED: &str = "unlocked by the TPM";
/// The disks agent says this after it has sealed.
const SEALED: &str = "problem: the config disk";

pub fn on_qemu() -> Vec<Trial> {
    vec![
        alone("tpm::the_tpm_unlocks_only_the_machines_own_systems", test),
        alone("tpm::a_tpm_that_stays_open_raises_an_alarm", stays_open),
        alone("tpm::a_stick_installs_a_mirror_that_the_tpm_unlocks", || installation("usb")),
        alone("tpm::pxe_installs_a_mirror_that_the_tpm_unlocks", || installation("pxe")),
    ]
}

fn test() -> Result<()> {
    let mut setup = Setup::described(LAB, |demo| encrypted(demo, "tpm = true") + "kexec = true")?;
    setup.build_signed_image()?;
    let (update, other) = (versions::good(&setup)?, setup.path("other"));
    let key = text(&setup.path("keys/config.pub"));
    cli::run(["build", "lb", "--artifact=disk", "--trust-key", &key, "--out", &text(&other)])?;
    let (disk, client, [qemu, ovmf]) =
        (&setup.disk_with_image("disk")?, &setup.client(), &with_more_options(&setup)?);
    let machine = &setup.boot_by_firmware(&[disk], &["--boot=disk", "--tpm", "--secure-boot", qemu, ovmf])?;
    machine.wait_for_line(&[UP], 0)?;
    status(client, "the config disk")?;
    ensure!(
        !run(&setup, &["read", "/sys/class/tpm/tpm0/pcr-sha256/15"])?.contains(&"0".repeat(64)),
        "pods could unseal"
    );
    causes(machine, UNLOCKED, || run(&setup, &["upgrade", &text(&update)]))?;
    machine.wait_for_line(&["rebooting by the firmware: the TPM"], 0)?;

    let files = lab_files::lab_directory(LAB)?.join("lb1");
    let unlock = || {
        status(client, "locked: TPM")
            .and_then(|()| causes(machine, SEALED, || run(&setup, &["unlock", "--yes"])))
    };
    restart(machine, "TPM: it was cleared or replaced;", || Ok(fs::remove_dir_all(files.join("tpm"))?))?;
    unlock()?;
    causes(machine, UNLOCKED, || run(&setup, &["rollback", "--force"]))?;
    restart(machine, "refuses this boot: Secure Boot or its keys have changed;", || {
        change_keys(&files.join("uefi-variables.fd"))
    })?;
    unlock()?;

    let options = |text: &str| Ok(fs::write(setup.path("options"), text)?);
    restart(machine, "refuses this boot: the kernel's arguments have changed;", || {
        options("-smbios type=11,value=io.systemd.stub.kernel-cmdline-extra=nokaslr")
    })?;
    restart(machine, UNLOCKED, || options(""))?;
    restart(machine, "refuses this boot: this system did not come by an upgrade;", || {
        plant(&other.join("lb/disk.raw"), disk)
    })
}

/// The TPM fails after the kernel has found it, and before the machine has closed it.
fn stays_open() -> Result<()> {
    let lab = "e2e-tpm-open";
    let mut setup = Setup::described(lab, |demo| encrypted(demo, "tpm = true"))?;
    setup.build_disk_image(&[])?;
    let (disk, client) = (&setup.disk_with_image("disk")?, &setup.client());
    let machine = &setup.boot_by_firmware(&[disk], &["--boot=disk", "--tpm"])?;
    status(client, "the config disk")?;
    restart(machine, "stage1: root", || Ok(()))?;
    kill_tpm(&lab_files::lab_directory(lab)?.join("lb1/tpm"))?;
    status(client, "locked: ")?;
    run(&setup, &["unlock", "--yes"])?;
    status(client, "the TPM is still open")
}

/// swtpm runs in the directory of its state.
fn kill_tpm(state: &Path) -> Result<()> {
    let state = state.canonicalize()?;
    let mut processes = fs::read_dir("/proc")?.flatten();
    let swtpm =
        processes.find(|process| fs::read_link(process.path().join("cwd")).is_ok_and(|cwd| cwd == state));
    let id = swtpm.context("finding the lab's swtpm")?.file_name().to_string_lossy().parse()?;
    Ok(kill(Pid::from_raw(id), Signal::SIGKILL)?)
}

/// A new server with two blank disks.
fn installation(medium: &str) -> Result<()> {
    let lines = "install = true\ndisk.serial = 'disk0'\nmirror.size = '4 GiB'";
    let describe = |demo: &str| encrypted(&descriptions::described(demo, "", lines), "tpm = true");
    let setup = Setup::described(&format!("e2e-tpm-{medium}"), describe)?;
    let [first, second] = &["first", "second"].map(|name| setup.path(name));
    resize(first, 3).and_then(|()| resize(second, 4))?;
    let machine = &setup.boot_by_firmware(&[first, second], &["--boot", medium, "--tpm"])?;
    for line in ["installed on /dev/vda", "the mirror is whole", UP] {
        machine.wait_for_line(&[line], 0)?;
    }
    restart(machine, UNLOCKED, || blank(first, 3))?;
    machine.wait_for_line(&["stage1: root", "verified on", "/dev/vdb2"], 0)?;
    machine.wait_for_line(&[UP], 1).map(drop)
}

/// Options of `slipway lab up` for a QEMU that also reads the file `options`.
fn with_more_options(setup: &Setup) -> Result<[String; 2]> {
    let options = setup.path("options");
    fs::write(&options, "")?;
    qemu_wrapper::options(setup, &format!("$(cat {options:?}) \"$@\""))
}

/// Gives the lab's certificate another owner in one of the firmware's databases.
fn change_keys(variables: &Path) -> Result<()> {
    let mut bytes = fs::read(variables)?;
    let owner = bytes
        .windows(6)
        .position(|it| it == [0x0d, 0x6f, 0x3c, 0x9b, 0xe2, 0xa4])
        .context("finding the owner")?;
    bytes[owner] ^= 1;
    Ok(fs::write(variables, bytes)?)
}

/// Writes the boot partition and the slot of another signed image.
fn plant(image: &Path, disk: &Path) -> Result<()> {
    let (mut from, mut to, start) =
        (File::open(image)?, File::options().write(true).open(disk)?, disk::start(&ESP));
    from.seek(SeekFrom::Start(start)).and_then(|_| to.seek(SeekFrom::Start(start)))?;
    Ok(io::copy(&mut from.take(disk::start(&SLOT_B) - start), &mut to).map(drop)?)
}
