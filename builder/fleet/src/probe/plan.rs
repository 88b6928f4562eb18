//! Which checks a machine runs. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use machine_config::Part;
use machine_config::link::Traffic;
use machine_config::machine::{Cluster, Machine};
use node_api::inspect::Check;
use node_api::reply::Network;
use serde::Serialize;

/// Each machine checks all servers, and this many workers after it in the list: the work grows with the machines, and not
/// with their pairs.
const WORKERS_MAX: usize = 16;
/// Nothing needs to listen there: a refusal shows that packets arrive.
pub(super) const NODE_PORT: u16 = 32767;
const VXLAN_LINKS: [&str; 2] = ["flannel.1", "flannel-v6.1"];

pub(super) type Networks<'a> = BTreeMap<&'a str, &'a Network>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Planned {
    /// None for checks of the machine itself and of the endpoint.
    pub to: Option<String>,
    pub check: Check,
    /// Whether the packets travel in VXLAN.
    pub is_pod_network: bool,
}

pub(super) fn checks(cluster: &Cluster, from: &str, networks: &Networks<'_>) -> Vec<Planned> {
    let endpoint = Check::Tcp { host: cluster.endpoint.host.clone(), port: cluster.endpoint.port };
    let own = [Check::Links {}, Check::Dns { name: None }, endpoint];
    let mut found: Vec<Planned> = own.map(|check| Planned { to: None, check, is_pod_network: false }).into();
    let Some(at) = cluster.machines.iter().position(|machine| machine.name.as_str() == from) else {
        return found;
    };
    let (from, others) =
        (&cluster.machines[at], cluster.machines[at + 1..].iter().chain(&cluster.machines[..at]));
    let (workers, servers): (Vec<_>, Vec<_>) =
        others.partition(|machine| machine.parts.iter().eq([&Part::Worker]));
    for to in servers.into_iter().chain(workers.into_iter().take(WORKERS_MAX)) {
        let mut add = |check, is_pod_network| {
            found.push(Planned { to: Some(to.name.to_string()), check, is_pod_network })
        };
        for address in to.address.iter() {
            add(Check::Ping { host: address.to_string() }, false);
            add(Check::Mtu { host: address.to_string() }, false);
        }
        for (address, port) in ports(cluster, from, to) {
            add(Check::Tcp { host: address.to_string(), port }, false);
        }
        let in_vxlan = |machine: &Machine| vxlan_address(networks.get(machine.name.as_str())?);
        if let Some(host) = in_vxlan(from).and(in_vxlan(to)) {
            add(Check::Mtu { host }, true);
        }
    }
    found
}

/// The TCP ports of `docs/reference/ports.md` that `from` must reach.
fn ports(cluster: &Cluster, from: &Machine, to: &Machine) -> Vec<(IpAddr, u16)> {
    let (is, has) = (|part| from.parts.contains(&part), |part| to.parts.contains(&part));
    let uses_etcd = has(Part::Etcd) && (is(Part::Etcd) || is(Part::ControlPlane));
    let (main, etcd) = (to.address.first, to.address_for(Traffic::Etcd));
    let all = [
        // Machines need no route to a management network.
        (to.address_for(Traffic::NodeApi) == main, main, node_api::PORT),
        (has(Part::Lb), main, cluster.endpoint.port),
        (has(Part::Lb), main, 8404),
        (uses_etcd, etcd, 2379),
        (has(Part::Etcd) && is(Part::Etcd), etcd, 2380),
        (uses_etcd, etcd, 2381),
        (uses_etcd, etcd, 2382),
        (has(Part::ControlPlane) && (is(Part::Lb) || from.is_node()), main, 6443),
        (to.is_node() && from.is_node(), main, 10250),
        (has(Part::Worker), main, NODE_PORT),
    ];
    all.into_iter().filter(|(is_needed, ..)| *is_needed).map(|(_, address, port)| (address, port)).collect()
}

fn vxlan_address(network: &Network) -> Option<String> {
    let link = VXLAN_LINKS.iter().find_map(|name| network.links.iter().find(|link| link.name == *name))?;
    Some(
        link.addresses
            .iter()
            .find_map(|address| address.strip_suffix("/32").or(address.strip_suffix("/128")))?
            .to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_of_the_docs_is_checked_and_large_clusters_have_few_checks() {
        let machine = |n: u8, part: &str| {
            format!("[[machines]]\nname = 'm{n}'\nparts = ['{part}']\naddress = '10.0.0.{n}'\n")
        };
        let parts = ["lb", "etcd", "etcd", "control-plane"].into_iter().chain(["worker"; 200]);
        let machines: String = (0..).zip(parts).map(|(n, part)| machine(n, part)).collect();
        let head = "pod-subnet = '10.1.0.0/16'\nservice-subnet = '10.2.0.0/16'\ndomain = 'a'\nendpoint = { host = 'a', port = 6443 }";
        let cluster: Cluster = toml::from_str(&format!("{head}\n{machines}")).unwrap();
        let all: Vec<Planned> =
            ["m1", "m3", "m9"].iter().flat_map(|from| checks(&cluster, from, &Networks::new())).collect();
        assert!(all.len() < 300, "{}", all.len());
        let docs = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/ports.md"));
        let cells = docs.lines().filter_map(|line| line.split('|').nth(2));
        let documented = cells
            .flat_map(|cell| cell.split(','))
            .filter_map(|ports| ports.rsplit('-').next()?.trim().parse().ok());
        let checked = all
            .iter()
            .filter_map(|it| if let Check::Tcp { port, .. } = it.check { Some(port) } else { None });
        assert_eq!(checked.collect::<std::collections::BTreeSet<u16>>(), documented.collect());
    }
}
