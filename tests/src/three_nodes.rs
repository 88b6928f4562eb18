//! Three machines with all roles, which share the VIP.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::api::Client;
use crate::cluster::Cluster;
use crate::etcd::members_ready;
use crate::{cli, wait};

pub const THREE: &str = include_str!("../../profiles/examples/three.toml");
pub const MACHINES: [&str; 3] = ["s1", "s2", "s3"];
pub const TIMEOUT: Duration = Duration::from_secs(300);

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

/// `verb` must refuse to take `machine` away, because another one is lost already.
pub fn keeps_quorum(cluster: &Cluster, verb: &str, machine: &str) -> Result<()> {
    let printed =
        String::from_utf8(Client::admin(&cluster.files()).attempt(&[verb, "--node", machine])?.stderr)?;
    ensure!(
        printed.contains("etcd could lose its quorum") && printed.contains("--force"),
        "{verb}: {printed}"
    );
    Ok(())
}
