//! Encrypted disks.

mod conversion;
mod recovery;
mod unlock;
mod volumes;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::cli::{self, text};
use e2e::shared::alone;
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![
        alone("encryption::an_operator_unlocks_over_a_bond_and_upgrades_do_it_themselves", unlock::operator),
        alone("encryption::tang_unlocks_after_power_cuts_an_outage_and_new_keys", unlock::tang),
        alone("encryption::a_move_follows_tang_and_unlocks_without_it", unlock::moves),
        alone("encryption::a_late_config_never_lies_on_a_plain_disk", unlock::late_config),
        alone("encryption::a_cluster_converts_through_power_cuts_and_cryptsetup_opens_it", conversion::test),
        alone("encryption::a_reflash_keeps_plain_and_encrypted_data", recovery::reflash),
        alone("encryption::a_damaged_disk_stays_plain_answers_and_is_reset", recovery::damage),
        alone("encryption::headers_follow_a_new_recovery_key_and_cannot_be_forged", recovery::headers),
        alone(
            "encryption::a_reinstalled_machine_adopts_its_volume_and_debian_opens_its_mirror",
            volumes::test,
        ),
        alone("encryption::a_member_of_a_pool_is_unlocked_by_its_name", unlock::member),
    ]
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
