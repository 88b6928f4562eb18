//! Three machines for everything, which share the virtual address.

use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cli;
use e2e::cluster::Cluster;
use libtest_mimic::Trial;

use crate::etcd::members_ready;
use crate::ha::{machine_up, owner_among};
use crate::outage::Gaps;
use crate::shared;

const MACHINES: [&str; 3] = ["s1", "s2", "s3"];
const TIMEOUT: Duration = Duration::from_secs(300);

pub fn trial() -> Trial {
    shared::alone("three::three_machines_keep_the_api_when_one_hangs_loses_power_or_its_api_server", test)
}

fn test() -> Result<()> {
    let description = include_str!("../../profiles/examples/three.toml");
    let cluster = Cluster::boot_with(description, &["--driver", &cli::driver(), "--timeout", "900"])?;
    let client = Client::admin(&cluster.files());
    let service =
        |order: &str, machine: &str| client.reply(machine, &["services", order, "kube-apiserver"]).map(drop);

    let lost = owner_among(&cluster, &MACHINES)?;
    Gaps::during(&cluster, || service("stop", lost))?.check("an API server stopped")?;
    ensure!(owner_among(&cluster, &MACHINES)? != lost, "{lost} has no API server, but the address");
    service("start", lost)?;
    healthy(&cluster, &client)?;

    let lost = owner_among(&cluster, &MACHINES)?;
    Gaps::during(&cluster, || cluster.fault(lost, &["pause"]))?.check("a machine hung")?;
    cluster.fault(lost, &["--clear"])?;
    healthy(&cluster, &client)?;

    let lost = owner_among(&cluster, &MACHINES)?;
    Gaps::during(&cluster, || cluster.power("kill", lost))?.check("a machine lost its power")?;
    let needed = MACHINES.into_iter().find(|machine| *machine != lost).unwrap_or_default();
    for verb in ["reboot", "rollback"] {
        let printed = String::from_utf8(client.attempt(&[verb, "--node", needed])?.stderr)?;
        ensure!(
            printed.contains("etcd could lose its quorum") && printed.contains("--force"),
            "{verb}: {printed}"
        );
    }
    cluster.power("start", lost)?;
    healthy(&cluster, &client)
}

fn healthy(cluster: &Cluster, client: &Client) -> Result<()> {
    members_ready(client, &MACHINES)?;
    for machine in MACHINES {
        machine_up(cluster, machine)?;
        cluster.node_ready(machine, TIMEOUT)?;
    }
    Ok(())
}
