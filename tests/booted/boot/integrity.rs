//! A machine uses no config, image or disk that is not its own. Each test boots one load balancer.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::machine::Setup;
use e2e::{cli, shared};
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![
        trial("a_machine_refuses_a_changed_config_and_starts_no_cluster_service", changed_config),
        trial("a_machine_keeps_its_config_when_an_older_one_is_offered", older_config),
        trial("a_machine_detects_a_changed_byte_in_its_image", changed_byte),
        trial("a_machine_does_not_write_to_a_foreign_disk", foreign_disk),
    ]
}

pub fn on_qemu() -> Trial {
    trial("debians_kernel_detects_a_changed_byte_in_the_image", changed_byte)
}

fn trial(name: &str, test: fn() -> Result<()>) -> Trial {
    shared::alone(&format!("boot::integrity::{name}"), test)
}

fn changed_config() -> Result<()> {
    let setup = Setup::new("e2e-changed-config")?;
    let config = setup.config();
    let mut bytes = fs::read(&config).context("reading the config")?;
    let last = bytes.iter().rposition(u8::is_ascii_alphabetic).context("finding a letter to change")?;
    bytes[last] ^= 1;
    fs::write(&config, bytes).context("writing the changed config")?;
    let verify = cli::attempt(["config", "verify", "--role", "lb", &config.to_string_lossy()])?;
    let stderr = String::from_utf8_lossy(&verify.stderr).into_owned();
    ensure!(
        !verify.status.success() && stderr.contains("altered"),
        "slipway config verify prints {stderr:?}"
    );
    let machine = setup.boot(None)?;
    machine.wait_for_line(&["problem", "altered", "waiting for another config"], 0)?;
    let console = machine.console()?;
    ensure!(!console.contains("service haproxy: starting"), "haproxy was started:\n{console}");
    Ok(())
}

fn older_config() -> Result<()> {
    let setup = Setup::new("e2e-older-config")?;
    let older = setup.path("older.slipway");
    setup.change_config("serial = 1", "serial = 4")?;
    fs::copy(setup.config(), &older).context("copying the config")?;
    setup.change_config("serial = 4", "serial = 5")?;
    // A machine that returns from an upgrade may have such a config, too.
    setup.change_config("schema = 1", "schema = 1\nlater = true")?;
    let ignored = ["problem", "older than its config", "later"];
    let machine = setup.boot(None)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    machine.wait_for_line(&ignored, 0)?;
    machine.restart_with_config(&older)?;
    machine.wait_for_line(&["is not used", "serial 4 is lower", "stored 5"], 0)?;
    machine.wait_for_line(&ignored, 1)?;
    machine.wait_for_line(&["machine: up"], 1).map(|_| ())
}

fn changed_byte() -> Result<()> {
    let mut setup = Setup::new("e2e-changed-image")?;
    let slot = setup.copy_images()?;
    // Every boot reads the first block.
    let mut bytes = fs::read(&slot).with_context(|| format!("reading {}", slot.display()))?;
    bytes[0] ^= 1;
    fs::write(&slot, bytes).with_context(|| format!("writing {}", slot.display()))?;
    let machine = setup.boot(None)?;
    let line = machine.wait_for_line(&["is corrupted"], 0)?;
    ensure!(line.contains("verity") && line.contains("block 0 is corrupted"), "the console shows {line:?}");
    // The machine reboots and tries again.
    machine.wait_for_line(&["is corrupted"], 1).map(|_| ())
}

fn foreign_disk() -> Result<()> {
    let setup = Setup::new("e2e-foreign-disk")?;
    let disk = setup.path("foreign.img");
    write_foreign_disk(&disk)?;
    let before = fs::read(&disk).context("reading the foreign disk")?;
    let machine = setup.boot(Some(&disk))?;
    machine.wait_for_line(&["problem", "stays untouched"], 0)?;
    let console = machine.console()?;
    ensure!(!console.contains("service haproxy: starting"), "haproxy was started");
    ensure!(fs::read(&disk).context("reading the foreign disk")? == before, "the foreign disk was changed");
    Ok(())
}

/// An MBR signature, the magic number of ext4, and data.
fn write_foreign_disk(path: &Path) -> Result<()> {
    let mut bytes = vec![0_u8; 256 << 20];
    bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    bytes[1024 + 56..1024 + 58].copy_from_slice(&[0x53, 0xef]);
    for (n, byte) in bytes[1 << 20..2 << 20].iter_mut().enumerate() {
        *byte = u8::try_from(n % 251).unwrap_or_default();
    }
    fs::write(path, bytes).context("writing the foreign disk")
}
