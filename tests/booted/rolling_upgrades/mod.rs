//! A highly available cluster boots from disk images under User-mode Linux, and is upgraded while clients use it.
//!
//! The tests share a cluster, because it takes minutes to boot.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use e2e::checkout::{add_broken_service, another_version};
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::outage::Gaps;
use e2e::rolling_upgrade::{TIMEOUT, boot_from_disks, build, under_load, updates, upgrade};
use e2e::{postgres, shared, wait};
use libtest_mimic::Trial;

const ROLES: [&str; 4] = ["lb", "etcd", "control-plane", "worker"];
const NODES: [&str; 5] = ["cp1", "cp2", "cp3", "w1", "w2"];
const LEASE: [&str; 4] = ["lease", "slipway-upgrade", "--namespace", "kube-system"];

struct Scene {
    cluster: Cluster,
    directory: tempfile::TempDir,
    /// Updates of all roles to the version that the machines run.
    current: RefCell<Vec<PathBuf>>,
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Scene) -> Result<()>| {
        Trial::test(format!("rolling_upgrades::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("an_interrupted_upgrade_is_completed_while_clients_read_and_write", upgraded),
        trial("an_upgrade_stops_at_the_first_worker_that_goes_back", stopped),
        trial("a_cluster_goes_from_kubernetes_1_36_to_1_37", new_kubernetes),
    ]
}

fn boot() -> Result<Scene> {
    let directory = tempfile::tempdir().context("creating a directory for images")?;
    let (cluster, updates) =
        boot_from_disks(directory.path(), include_str!("../../../profiles/examples/ha.toml"), &ROLES)?;
    postgres::start(&cluster)?;
    Ok(Scene { cluster, directory, current: RefCell::new(updates) })
}

fn upgraded(Scene { cluster, directory, current }: &Scene) -> Result<()> {
    let updates = updates(directory.path(), "second", &ROLES, another_version)?;
    let arguments = upgrade(cluster, &updates);
    under_load(cluster, || {
        upgrade_one(cluster, &updates[3])?;
        interrupt(cluster, &arguments)?;
        // Waits until the lock of the killed command ends.
        println!("{}", cli::run(&arguments)?);
        // Before the gaps are judged: the next tests need it in any case.
        current.replace(updates.clone());
        Ok(())
    })?;
    wait::until("the database is back", TIMEOUT, || postgres::has_its_row(cluster))?;
    let again = cli::run(&arguments)?;
    ensure!(again.is_empty(), "a second upgrade prints {again}");
    all_schedulable(cluster)
}

/// Upgrades a single worker.
fn upgrade_one(cluster: &Cluster, update: &Path) -> Result<()> {
    let files = text(&cluster.files());
    let output = cli::attempt(["upgrade", &text(update), "--node", "w2", "--cluster", &files])?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success() && printed.contains("drain w2: done"),
        "slipway upgrade prints {printed}"
    );
    Ok(())
}

/// Kills the command while it upgrades the first machines. Until then, a second command is refused.
fn interrupt(cluster: &Cluster, arguments: &[String]) -> Result<()> {
    let mut command = cli::command(arguments)?.spawn().context("starting the upgrade")?;
    let refused = refuse_others(cluster, arguments);
    command.kill().and_then(|()| command.wait()).context("killing the upgrade")?;
    refused
}

fn refuse_others(cluster: &Cluster, arguments: &[String]) -> Result<()> {
    wait::until("a machine is under way", TIMEOUT, || {
        let lease = cluster.get(&LEASE)?;
        let machine = lease["metadata"]["annotations"]["slipway-machines"].as_str().unwrap_or_default();
        ensure!(machine.starts_with("etcd"), "the Lease is {lease}");
        Ok(())
    })?;
    for machines in ["--node=w2", "--all"] {
        let second =
            cli::attempt(arguments.iter().map(|word| if word == "--all" { machines } else { word }))?;
        let printed = String::from_utf8_lossy(&second.stderr);
        ensure!(!second.status.success() && printed.contains(" is changing "), "with {machines}: {printed}");
    }
    Ok(())
}

fn stopped(Scene { cluster, directory, current }: &Scene) -> Result<()> {
    let broken = updates(directory.path(), "broken", &["worker"], |checkout| {
        add_broken_service(checkout, "worker", 3)
    })?;
    let others = current.borrow()[..3].to_vec();
    let output = cli::attempt(upgrade(cluster, &[others, broken].concat()))?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success(), "a broken version is kept");
    for expected in
        ["went back to", "broken", "8 of 10 machines have the new system; all machines are healthy"]
    {
        ensure!(printed.contains(expected), "slipway upgrade does not print {expected:?}, but {printed}");
    }
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=1m"])?;
    all_schedulable(cluster)
}

fn new_kubernetes(Scene { cluster, directory, current }: &Scene) -> Result<()> {
    let old = current.borrow().clone();
    // Load balancers and members of etcd contain no Kubernetes.
    let new = build(&directory.path().join("kubernetes"), &ROLES[2..], &["--kubernetes", "1.37"])?;
    refused(cluster, &[&old[..3], &new[1..]].concat(), "newer than the API servers")?;
    let gaps = Gaps::during(cluster, || {
        println!("{}", cli::run(upgrade(cluster, &[&old[..2], &new[..]].concat()))?);
        Ok(())
    });
    gaps?.check("Kubernetes was upgraded")?;
    for name in NODES {
        let node = cluster.node_ready(name, TIMEOUT)?;
        let version = node["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default();
        ensure!(version.starts_with("v1.37."), "{name} runs Kubernetes {version}");
    }
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=1m"])?;
    all_schedulable(cluster)?;
    refused(cluster, &old, "cannot go back to 1.36.")
}

fn refused(cluster: &Cluster, updates: &[PathBuf], reason: &str) -> Result<()> {
    let output = cli::attempt(upgrade(cluster, updates))?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && printed.contains(reason), "slipway upgrade prints {printed}");
    Ok(())
}

fn all_schedulable(cluster: &Cluster) -> Result<()> {
    for node in NODES {
        let node = cluster.node_ready(node, TIMEOUT)?;
        ensure!(node["spec"]["unschedulable"].is_null(), "a Node is still cordoned: {}", node["spec"]);
    }
    Ok(())
}
