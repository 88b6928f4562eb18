//! Machines with arm64, which QEMU emulates.

use anyhow::{Result, ensure};
use e2e::arm64::ARM64;
use e2e::cli::{self, text};
use e2e::descriptions;
use e2e::machine::Setup;
use e2e::shared::alone;
use libtest_mimic::Trial;

pub fn on_qemu() -> Vec<Trial> {
    vec![
        alone("arm64::a_cd_installs", || installation("iso", &["--boot=iso"])),
        alone("arm64::a_stick_installs_with_secure_boot", || {
            installation("iso", &["--boot=usb", "--secure-boot"])
        }),
        alone("arm64::pxe_installs", || installation("pxe", &["--boot=pxe"])),
    ]
}

fn installation(artifact: &str, options: &[&str]) -> Result<()> {
    let mut setup = Setup::described("e2e-arm64", |demo| {
        descriptions::described(demo, "", &format!("{ARM64}install = true"))
    })?;
    // Fails if there is a key already.
    cli::attempt(["keys", "secure-boot"])?;
    cli::run(["build", "lb", "--arch=arm64", "--artifact", artifact, "--out", &text(&setup.path("images"))])?;
    setup.use_images(setup.path("images"));
    let machine = setup.boot_by_firmware(&[], options)?;
    machine.wait_for_line(&["installed on /dev/vda"], 0)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    machine.order("reboot")?;
    machine.wait_for_line(&["stage1: root", "verified on", "/dev/vda2"], 0)?;
    machine.wait_for_line(&["machine: up"], 1)?;
    ensure!(machine.console()?.contains("Secure Boot is enabled") == options.contains(&"--secure-boot"));
    Ok(())
}
