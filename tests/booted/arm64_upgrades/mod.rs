//! Upgrades of a cluster on one arm64 machine.

use anyhow::{Result, ensure};
use e2e::arm64::{ARM64, all_run, boot, upgrade};
use e2e::shared::alone;
use e2e::single_node;
use libtest_mimic::Trial;

pub fn on_qemu() -> Vec<Trial> {
    vec![alone("arm64_upgrades::one_machine_runs_a_pod_upgrades_and_returns_from_a_bad_version", one_machine)]
}

fn one_machine() -> Result<()> {
    let images = tempfile::tempdir()?;
    let cluster = &boot(ARM64, images.path())?;
    single_node::runs_a_pod(cluster)?;
    upgrade(cluster, ARM64, "second=1")?;
    let bad = upgrade(cluster, ARM64, "module_blacklist=erofs");
    ensure!(bad.as_ref().is_err_and(|error| error.to_string().contains("went back")), "{bad:?}");
    all_run(cluster, "second=1", 1)?;
    single_node::runs_a_pod(cluster)
}
