//! Three machines for everything, which share the VIP.

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::failover::owner_among;
use e2e::nodes::rebooted;
use e2e::outage::Gaps;
use e2e::three_nodes::{MACHINES, THREE, TIMEOUT, healthy, keeps_quorum};
use e2e::{cli, shared};
use libtest_mimic::Trial;

pub fn trial() -> Trial {
    shared::alone(
        "failover::combined_roles::three_machines_keep_the_api_when_one_hangs_loses_power_or_its_api_server",
        test,
    )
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
    for verb in ["reboot", "shutdown"] {
        keeps_quorum(&cluster, verb, needed)?;
    }
    client.reply(needed, &["reboot", "--force"])?;
    cluster.power("start", lost)?;
    rebooted(&cluster, &before)?;
    healthy(&cluster)
}
