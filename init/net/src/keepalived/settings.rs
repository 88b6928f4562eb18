//! keepalived's configuration.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use machine_config::families::{Dual, Family, Ip as _};
use probe::ProbeSpec;

/// The highest priority that does not claim the address for one machine. A high priority shortens the takeover.
const PRIORITY: usize = 254;
/// Largest list of peers.
pub(super) const PEERS_MAX: u64 = 4096;
/// The number of arguments before the probe.
const OPTIONS: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Settings {
    pub address: Dual<IpAddr>,
    /// This machine's own address.
    pub own: Dual<IpAddr>,
    /// Has the addresses of the machines that share it, one per line.
    pub peers: PathBuf,
    /// The service's own directory.
    pub run: PathBuf,
    /// Succeeds while this machine serves the Kubernetes API.
    pub probe: ProbeSpec,
}

impl Settings {
    /// This file contains `0` while the machine serves the API.
    pub(super) fn health(&self) -> PathBuf {
        self.run.join("health")
    }
}

pub(super) fn parse(arguments: &[String]) -> Option<Settings> {
    let (mut address, mut own, mut peers, mut run) = (None, None, None, None);
    let (options, probe) = arguments.split_at_checked(OPTIONS)?;
    for option in options {
        match option.split_once('=')? {
            ("--address", value) => address = Some(value.parse().ok()?),
            ("--own", value) => own = Some(value.parse().ok()?),
            ("--peers", value) => peers = Some(PathBuf::from(value)),
            ("--run", value) => run = Some(PathBuf::from(value)),
            _ => return None,
        }
    }
    let probe = ProbeSpec::parse(probe).ok()?;
    Some(Settings { address: address?, own: own?, peers: peers?, run: run?, probe })
}

/// keepalived gives the address up while `health` contains another number than 0.
///
/// Blocks need a line for each setting: keepalived ignores others without an error.
pub(super) fn configuration(settings: &Settings, peers: &str, nic: &str) -> String {
    let (address, own) = (IpNet::from(settings.address.first), &settings.own.first);
    let peers = peers_of(peers, own.family());
    // VRRP's messages have one family. The other address moves along without being in them.
    let excluded =
        |address| format!("    virtual_ipaddress_excluded {{\n        {address} dev {nic}\n    }}\n");
    let second = settings.address.second.map(IpNet::from).map(excluded).unwrap_or_default();
    // Machines that take over at the same moment agree sooner with different priorities.
    let priority = PRIORITY.saturating_sub(peers.iter().filter(|peer| *peer < own).count());
    let router = octets(address.addr()).pop().unwrap_or(1).max(1);
    // Without any peer, keepalived would change to multicast and begin a new election. So the last machine names itself.
    // Others do not, because keepalived logs a warning for each message from itself.
    let itself = peers.is_empty().then_some(own);
    let peers: String = peers.iter().chain(itself).map(|peer| format!("        {peer}\n")).collect();
    format!(
        "\
global_defs {{
    router_id {own}
    vrrp_version 3
    vrrp_garp_master_refresh 60
}}

track_file health {{
    file \"{}\"
    weight 0
}}

vrrp_instance kubernetes {{
    state BACKUP
    nopreempt
    interface {nic}
    virtual_router_id {router}
    priority {priority}
    advert_int 0.8
    unicast_src_ip {own}
    unicast_peer {{
{peers}    }}
    virtual_ipaddress {{
        {address} dev {nic}
    }}
{second}    track_file {{
        health weight 0
    }}
}}
",
        settings.health().display()
    )
}

pub(super) fn peers_of(text: &str, family: Family) -> Vec<IpAddr> {
    text.lines().filter_map(|line| line.parse::<Dual<IpAddr>>().ok()?.of(family)).collect()
}

pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(arguments: &str) -> Option<Settings> {
        parse(&arguments.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    fn text(own: &str, peers: &str) -> String {
        let settings = settings(&format!(
            "--address=10.0.0.100 --own={own} --peers=/run/peers --run=/run/x file /run/up"
        ))
        .unwrap();
        configuration(&settings, peers, "eth0")
    }

    #[test]
    fn incomplete_arguments_are_refused() {
        for wrong in [
            "--address=10.0.0.9 --peers=/run/peers --run=/run/x file /run/up",
            "--address=10.0.0.9 --own=10.0.0.1",
            "--address=10.0.0.9 --own --peers=/run/peers --run=/run/x file /run/up",
            "--address=x --own=10.0.0.1 --peers=/run/peers --run=/run/x file /run/up",
            "--address=10.0.0.9 --own=10.0.0.1 --peers=/run/peers --colour=10.0.0.2 file /run/up",
            "--address=10.0.0.9 --own=10.0.0.1 --peers=/run/peers --run=/run/x",
        ] {
            assert_eq!(settings(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn load_balancers_talk_to_each_other_only_and_have_different_priorities() {
        let (first, second) = (text("10.0.0.1", "10.0.0.2\n"), text("10.0.0.2", "10.0.0.1\n"));
        assert!(first.contains("priority 254\n") && second.contains("priority 253\n"));
        assert!(first.contains("    unicast_src_ip 10.0.0.1\n    unicast_peer {\n        10.0.0.2\n    }\n"));
        assert!(first.contains("virtual_router_id 100\n") && first.contains("10.0.0.100/32 dev eth0\n"));
    }

    #[test]
    fn the_last_load_balancer_keeps_talking_to_single_addresses() {
        assert!(text("10.0.0.1", "").contains("    unicast_peer {\n        10.0.0.1\n    }\n"));
    }
}
