//! Scans all TCP ports of machines from an address outside the cluster, with the NIC of the second load balancer.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result};
use e2e::scanner::{Answer, Host, Scanner, switch_port};
use lab::LabSpec;

use super::by_role;
use crate::bench::ha::events::Lab;

const STOPPED: &str = "lb2";
const OUTSIDE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 200));
/// More packets at once would overflow the queue of a NIC.
const BURST: usize = 32;

/// `open` is a port that answers.
pub fn scan(lab: &Lab, spec: &LabSpec, open: u16) -> Result<String> {
    let host = |name: &str| {
        let machine = spec.machines.iter().find(|machine| machine.name == name);
        machine
            .map(|machine| Host { address: machine.address, mac: machine.mac })
            .context("a machine is missing")
    };
    let nic = switch_port(&lab.status()?, STOPPED)?;
    lab.machine("kill", STOPPED)?;
    let mut scanner = Scanner::connect(&nic, host(STOPPED)?.mac)?;
    let all: Vec<u16> = (1..=u16::MAX).filter(|port| *port != open).collect();
    let figure = by_role(|machine| {
        let mut found = std::collections::BTreeSet::new();
        for ports in all.chunks(BURST) {
            let answers = scanner.scan(OUTSIDE, host(machine)?, ports, open)?;
            found.extend(
                answers.into_iter().filter(|(_, answer)| *answer == Answer::Open).map(|(port, _)| port),
            );
        }
        Ok(found.iter().map(u16::to_string).collect::<Vec<_>>().join(" "))
    });
    drop(scanner);
    lab.repair()?;
    figure
}
