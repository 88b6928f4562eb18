//! The next minor version of Kubernetes in two steps, and the way back from each.

use anyhow::{Context, Result, ensure};
use e2e::cli::{self, text};
use e2e::outage::Gaps;
use e2e::rolling_upgrade::{TIMEOUT, boot_from_disks, build, under_load, upgrade};
use e2e::shared::alone;
use e2e::three_nodes;
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![alone("minor_versions::kubernetes_1_37_is_taken_back_after_each_of_its_two_steps", taken_back)]
}

fn taken_back() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory for images")?;
    let step = |name: &str, more: &[&str]| {
        build(&directory.path().join(name), &["single"], &[&["--kubernetes", "1.37"], more].concat())
    };
    let cluster = &boot_from_disks(directory.path(), &three_nodes::description(), &["single"])?.0;
    let (first, second) = (step("first", &["--emulate"])?, step("second", &[])?);
    let run = |arguments: Vec<String>| cli::run(arguments).map(|printed| println!("{printed}"));
    let rollback = ["rollback", "--all", "--cluster", &text(&cluster.files())].map(str::to_owned).to_vec();
    // The minor versions of the API server, of its behaviour, and of a kubelet.
    let runs = |expected: [&str; 3]| {
        let server: serde_json::Value =
            serde_json::from_str(&cluster.kubectl(&["get", "--raw", "/version"])?)?;
        let kubelet = cluster.node_ready("s1", TIMEOUT)?["status"]["nodeInfo"]["kubeletVersion"].to_string();
        let found = [server["minor"].as_str(), server["emulationMinor"].as_str(), kubelet.split('.').nth(1)];
        ensure!(found == expected.map(Some), "the versions are {found:?}");
        Ok(())
    };
    let create = |name: &str| cluster.kubectl(&["create", "secret", "generic", name]);
    under_load(cluster, || run(upgrade(cluster, &first)))?;
    runs(["37", "36", "36"])?;
    create("kept")?;
    under_load(cluster, || run(rollback.clone()))?;
    runs(["36", "36", "36"])?;
    run(rollback.clone())?;
    run(upgrade(cluster, &first))?;
    under_load(cluster, || run(upgrade(cluster, &second)))?;
    runs(["37", "37", "37"])?;
    create("lost")?;
    let question = format!("{:#}", run(rollback.clone()).err().context("the rollback has not asked")?);
    ensure!(question.contains("default/lost") && !question.contains("default/kept"), "{question}");
    let with_loss = [rollback.clone(), vec!["--yes".to_owned()]].concat();
    println!("the way back by the snapshot: {:?}", Gaps::during(cluster, || run(with_loss))?);
    three_nodes::healthy(cluster)?;
    runs(["37", "36", "36"])?;
    ensure!(cluster.kubectl(&["get", "secrets", "--output", "name"])? == "secret/kept\n");
    // Asks nothing, because it would not restore again.
    run(rollback)?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"]).map(drop)
}
