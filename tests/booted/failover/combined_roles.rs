//! Three machines for everything, which share the VIP.

use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::{cli, wait};
use libtest_mimic::Trial;

use crate::cluster::rebooted;
use crate::etcd::members_ready;
use crate::ha::owner_among;
use crate::outage::Gaps;
use crate::shared;

const THREE: &str = include_str!("../../profiles/examples/three.toml");
pub const MACHINES: [&str; 3] = ["s1", "s2", "s3"];
const TIMEOUT: Duration = Duration::from_secs(300);

pub fn trial() -> Trial {
    shared::alone("three::three_machines_keep_the_api_when_one_hangs_loses_power_or_its_api_server", test)
}

fn test() -> Result<()> {
    let cluster = Cluster::boot_with(THREE, &["--driver", &cli::driver(), "--timeout", "900"])?;
    let client = Client::admin(&cluster.files());
    let service =
        |order: &str, machine: &str| client.reply(machine, &["services", order, "kube-apiserver"]).map(drop);

    let lost = owner_among(&cluster, &MACHINES)?;
    Gaps::during(&cluster, || service("stop", lost))?.check("an API server stopped")?;
    ensure!(owner_among(&cluster, &MACHINES)? != lost, "{lost} has no API server, but the address");
    service("start", lost)?;
    healthy(&cluster)?;

    let lost = owner_among(&cluster, &MACHINES)?;
    Gaps::during(&cluster, || cluster.fault(lost, &["pause"]))?.check("a machine hung")?;
    cluster.fault(lost, &["--clear"])?;
    healthy(&cluster)?;

    let lost = owner_among(&cluster, &MACHINES)?;
    Gaps::during(&cluster, || cluster.power("kill", lost))?.check("a machine lost its power")?;
    let needed = MACHINES.into_iter().find(|machine| *machine != lost).unwrap_or_default();
    let before = cluster.node_ready(needed, TIMEOUT)?;
    for verb in ["reboot", "rollback", "shutdown"] {
        let printed = String::from_utf8(client.attempt(&[verb, "--node", needed])?.stderr)?;
        ensure!(
            printed.contains("etcd could lose its quorum") && printed.contains("--force"),
            "{verb}: {printed}"
        );
    }
    client.reply(needed, &["reboot", "--force"])?;
    cluster.power("start", lost)?;
    rebooted(&cluster, &before)?;
    healthy(&cluster)
}

/// Without the add-on that takes the most CPU time.
pub fn description() -> String {
    THREE.replace("metrics-server = true", "")
}

pub fn boot() -> Result<Cluster> {
    Cluster::boot_with(&description(), &["--driver", &cli::driver(), "--timeout", "900"])
}

/// Waits until etcd has all members, and all services and Nodes are ready.
pub fn healthy(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    members_ready(&client, &MACHINES)?;
    for machine in MACHINES {
        wait::until(&format!("all services of {machine} are ready"), TIMEOUT, || {
            let status = client.reply(machine, &["status"])?;
            ensure!(
                status["stage"] == "up" && status["services_good"] == status["services_wanted"],
                "{status}"
            );
            Ok(())
        })?;
        cluster.node_ready(machine, TIMEOUT)?;
    }
    Ok(())
}
