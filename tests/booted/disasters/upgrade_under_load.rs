//! Three machines with all roles are upgraded while clients use them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::application::Application;
use e2e::checkout::another_version;
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::rolling_upgrade::{boot_from_disks, under_load, updates, upgrade};
use e2e::shared::alone;
use e2e::three_nodes;
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![alone(
        "disasters::upgrade_under_load::three_machines_for_everything_are_upgraded_under_load",
        three_machines,
    )]
}

fn three_machines() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory for images")?;
    let cluster = boot_from_disks(directory.path(), &three_nodes::description(), &["single"])?.0;
    let updates = updates(directory.path(), "second", &["single"], another_version)?;
    no_request_fails(&cluster, &updates[0])?;
    under_load(&cluster, || cli::run(upgrade(&cluster, &updates)).map(|printed| println!("{printed}")))?;
    three_nodes::healthy(&cluster)?;
    cluster.power("kill", "s3")?;
    three_nodes::keeps_quorum(&cluster, "rollback", "s2")
}

/// Upgrades one machine and takes that back. Unlike the Deployment `web`, this application has no budget.
fn no_request_fails(cluster: &Cluster, update: &Path) -> Result<()> {
    // Two nodes have no room for both: CoreDNS would preempt a pod.
    cluster.kubectl(&["scale", "deployment/web", "--replicas=0"])?;
    let application = Application::start(|words| cli::command(words), cluster.lab(), 3)?;
    let files = text(&cluster.files());
    for command in [&["upgrade", &text(update)][..], &["rollback"]] {
        let run = || cli::run([command, &["--node", "s2", "--cluster", &files]].concat()).map(drop);
        let noticed = application.during(&["s2"], run)?;
        ensure!(noticed.replaced.is_some() && noticed.failures.is_empty(), "{}: {noticed:?}", command[0]);
    }
    application.kubectl("delete deployment/app daemonset/watch")?;
    cluster.kubectl(&["scale", "deployment/web", "--replicas=2"])?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"]).map(drop)
}
