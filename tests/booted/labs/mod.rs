//! Labs and rehearsals with the directory of a cluster that has real machines.

mod copies;
mod rehearsals;

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use e2e::shared::alone;
use e2e::site_tools::output;
use libtest_mimic::Trial;

const SINGLE: &str = include_str!("../../../profiles/examples/single.toml");

pub fn trials() -> Vec<Trial> {
    vec![
        alone("labs::a_lab_runs_a_copy_once_a_config_has_left_the_directory", copies::after_export),
        alone("labs::a_rotation_and_a_snapshot_in_a_lab_never_reach_production", copies::test),
        alone("labs::edits_and_upgrades_are_rehearsed_with_encryption_and_a_pool", rehearsals::test),
    ]
}

fn description() -> String {
    SINGLE.replace("metrics-server = true", "")
}

/// Of the secrets, credentials and configs.
fn digests(directory: &Path) -> Result<String> {
    let script = "sha256sum secrets.toml admin.kubeconfig machines/* node-api/*.crt node-api/*.key";
    output(Command::new("sh").args(["-c", script]).current_dir(directory))
}
