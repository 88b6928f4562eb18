//! Finds the owner of the VIP, and waits for machines that return.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::api::Client;
use crate::cluster::Cluster;
use crate::wait;

pub const TIMEOUT: Duration = Duration::from_secs(300);
/// Its end, which the examples have in common.
pub const VIRTUAL_ADDRESSES: [&str; 2] = [".0.100/32", "::100/128"];

/// The machine with the VIP. Fails while there are several, or none.
pub fn owner_among<'a>(cluster: &Cluster, machines: &[&'a str]) -> Result<&'a str> {
    wait::until("one machine has the VIP", TIMEOUT, || {
        let mut owners = Vec::new();
        for machine in machines {
            // One of them may be off.
            let reply = Client::admin(&cluster.files()).reply(machine, &["network"]);
            if reply.is_ok_and(|reply| VIRTUAL_ADDRESSES.iter().any(|it| reply.to_string().contains(it))) {
                owners.push(*machine);
            }
        }
        match owners.as_slice() {
            [owner] => Ok(*owner),
            owners => anyhow::bail!("it is on {owners:?}"),
        }
    })
}

pub fn machine_up(cluster: &Cluster, machine: &str) -> Result<()> {
    wait::until(&format!("{machine} is up"), TIMEOUT, || {
        let status = Client::admin(&cluster.files()).reply(machine, &["status"])?;
        ensure!(status["stage"] == "up", "{status}");
        Ok(())
    })
}
