//! Checks subnets, extra networks, bonds, VLANs and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use ipnet::IpNet;
use machine_config::Part;
use machine_config::families::{Dual, Family, Ip as _};
use machine_config::kubernetes::{NetworkPlugin, VxlanPort};
use machine_config::link::{Bond, DEFAULT_MTU, Link, MACHINES, NicSelector, Route, Traffic, nic_owners};

use super::checks::{gateway_problem, is_host};
use super::diagnostics::Diagnostics;
use super::format::{Description, Network, PlannedMachine};

const VLAN_MAX: u16 = 4094;
/// From the minimum of IPv6 to the largest jumbo frames of NICs.
const MTUS: RangeInclusive<u32> = 1280..=16_110;
/// Interfaces are named `vlan-NAME` and `bond-NAME`, and the kernel allows 15 characters.
const NAME_MAX: usize = 10;
/// Subnets and extra networks together. Each is compared with all others.
const NETWORKS_MAX: usize = 256;

pub(super) fn check(plan: &Description, errors: &mut Diagnostics<'_>) {
    let network = &plan.network;
    if network.subnets.len() + network.extra.len() + network.more_services.len() > NETWORKS_MAX {
        return errors.add("network", format!("use at most {NETWORKS_MAX} subnets and extra networks"));
    }
    overlaps(network, errors);
    subnets(network, errors);
    extra_networks(plan, errors);
    addresses(plan, errors);
    if plan.kubernetes.network_plugin == NetworkPlugin::None
        && plan.kubernetes.vxlan_port != VxlanPort::default()
    {
        errors.add("kubernetes.vxlan-port", "your own network plugin chooses its port: set it there");
    }
    for (n, machine) in plan.machines.iter().enumerate() {
        numbers(&format!("machine.{n}"), machine.vlan.unwrap_or(0), None, errors);
        for problem in shared_nics(network, machine).into_iter().chain(traffic(network, machine)) {
            errors.add(&format!("machine.{n}.name"), format!("machine {}: {problem}", machine.name));
        }
    }
}

/// All subnets of the cluster, each with its purpose and its path in the description.
pub(super) fn all_subnets(network: &Network) -> Vec<(IpNet, &str, String)> {
    let first = [(network.machines, MACHINES), (network.pods, "pods"), (network.services, "services")];
    let first = first.into_iter().map(|(subnet, name)| (subnet, name, format!("network.{name}")));
    let racks = (0..)
        .zip(&network.subnets)
        .map(|(n, rack)| (rack.machines.trunc(), MACHINES, format!("network.subnet.{n}.machines")));
    let extra = (0..)
        .zip(&network.extra)
        .map(|(n, extra)| (extra.subnet.trunc(), &*extra.name, format!("network.extra.{n}.subnet")));
    let more = network
        .more_services
        .iter()
        .map(|it| (Dual::from(*it), "services", "network.more-services".to_owned()));
    let all = first.chain(racks).chain(extra).chain(more);
    all.flat_map(|(both, name, at)| both.iter().map(move |subnet| (subnet, name, at.clone()))).collect()
}

fn overlaps(network: &Network, errors: &mut Diagnostics<'_>) {
    let all = all_subnets(network);
    for (n, (subnet, name, path)) in all.iter().enumerate() {
        for (earlier, other, _) in all.iter().take(n) {
            if earlier.contains(subnet) || subnet.contains(earlier) {
                errors
                    .add(path, format!("the networks of {other} ({earlier}) and {name} ({subnet}) overlap"));
            }
        }
    }
}

fn subnets(network: &Network, errors: &mut Diagnostics<'_>) {
    numbers("network", network.vlan, network.mtu, errors);
    if !network.subnets.is_empty() && network.machines.has(Family::V4) && network.gateway.is_none() {
        errors.add(
            "network.machines",
            "[network] needs a `gateway`, through which machines reach the other subnets",
        );
    }
    for (n, subnet) in network.subnets.iter().enumerate() {
        let at = format!("network.subnet.{n}");
        numbers(&at, subnet.vlan.unwrap_or(0), None, errors);
        if let Some(problem) = gateway_problem(subnet.machines, subnet.gateway) {
            errors.add(&format!("{at}.gateway"), problem);
        }
    }
    let own: Vec<IpNet> = network.machine_subnets().map(|found| found.subnet).collect();
    routes("network", &network.routes, &own, network, errors);
}

fn extra_networks(plan: &Description, errors: &mut Diagnostics<'_>) {
    let mut names = BTreeSet::from([MACHINES]);
    for (n, extra) in plan.network.extra.iter().enumerate() {
        let (at, name) = (format!("network.extra.{n}"), &extra.name);
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        if !is_plain || !(1..=NAME_MAX).contains(&name.len()) {
            errors.add(&format!("{at}.name"), format!("{name:?} is not 1 to {NAME_MAX} of a-z, 0-9 and -"));
        } else if !names.insert(name) {
            errors.add(&format!("{at}.name"), format!("another network has the name {name}"));
        }
        if extra.carries.contains(&Traffic::Pods) && plan.kubernetes.network_plugin == NetworkPlugin::None {
            errors.add(
                &format!("{at}.carries"),
                "your own network plugin chooses the network of pods: set it there",
            );
        }
        numbers(&at, extra.vlan, extra.mtu, errors);
        routes(&at, &extra.routes, &Vec::from_iter(extra.subnet.iter()), &plan.network, errors);
    }
}

fn numbers(at: &str, vlan: u16, mtu: Option<u32>, errors: &mut Diagnostics<'_>) {
    if vlan > VLAN_MAX {
        errors.add(&format!("{at}.vlan"), format!("there is no VLAN {vlan}: use 1 to {VLAN_MAX}"));
    }
    if mtu.is_some_and(|mtu| !MTUS.contains(&mtu)) {
        errors.add(&format!("{at}.mtu"), format!("use an MTU of {} to {}", MTUS.start(), MTUS.end()));
    }
}

/// `own` are the subnets in which the routers can be.
fn routes(at: &str, routes: &[Route], own: &[IpNet], network: &Network, errors: &mut Diagnostics<'_>) {
    for (n, Route { to, via }) in routes.iter().enumerate() {
        let from = own.iter().filter(|subnet| via.is_none_or(|via| subnet.contains(&via)));
        let mut direct = from.clone().copied().chain(network.pods.iter()).chain(network.service_subnets());
        let problem = if own.iter().all(|subnet| subnet.family() != to.family()) {
            format!("this network has no {} subnet", to.family())
        } else if let Some(via) = via.filter(|via| via.family() != to.family()) {
            format!("{to} and {via} are of different families")
        } else if to.prefix_len() == 0 {
            "the default route is the `gateway` of [network]".to_owned()
        } else if let Some(via) = via.filter(|_| from.count() == 0) {
            format!("the router {via} is not in this network")
        } else if let Some(subnet) = direct.find(|subnet| subnet.contains(to)) {
            format!("this route would take traffic away from the cluster's own {subnet}")
        } else {
            continue;
        };
        errors.add(&format!("{at}.routes.{n}"), problem);
    }
}

fn addresses(plan: &Description, errors: &mut Diagnostics<'_>) {
    let (mut owners, mut macs) = (BTreeMap::new(), BTreeMap::new());
    for (n, machine) in plan.machines.iter().enumerate() {
        for (name, both, address) in
            machine.addresses.iter().flat_map(|(name, both)| both.iter().map(move |it| (name, both, it)))
        {
            let subnet =
                plan.network.extra.iter().find(|extra| extra.name == *name).map(|extra| extra.subnet);
            let problem = match (subnet, owners.insert(address, &machine.name)) {
                (None, ..) => format!("no [[network.extra]] has the name {name}"),
                (.., Some(other)) => format!("{address} is already the address of machine {other}"),
                (Some(subnet), _) if subnet.families() != both.families() => {
                    format!("the machine needs an address in each of {}", subnet.joined())
                }
                (Some(subnet), _) if subnet.iter().any(|subnet| is_host(subnet, address)) => continue,
                (Some(subnet), _) => format!("{address} is not a host address in {}", subnet.joined()),
            };
            errors.add(&format!("machine.{n}.addresses.{name}"), problem);
        }
        let at = format!("machine.{n}.cards");
        for name in
            machine.cards.keys().filter(|name| *name != MACHINES && !machine.addresses.contains_key(*name))
        {
            errors.add(&at, format!("machine {} has NICs for {name}, but no address there", machine.name));
        }
        for nic in machine.cards.values().flatten() {
            if let NicSelector::Mac(mac) = nic
                && let Some(other) = macs.insert(mac, &machine.name).filter(|other| **other != machine.name)
            {
                errors.add(&at, format!("machine {other} has the NIC {mac}, too"));
            }
        }
    }
}

/// Why the networks of a machine do not fit on its NICs.
fn shared_nics(network: &Network, machine: &PlannedMachine) -> Option<String> {
    let own = network.of(machine);
    let extra = own.extra.iter().map(|extra| (extra.name.as_str(), &extra.link));
    let (names, links): (Vec<&str>, Vec<&Link>) = [(MACHINES, &own.link)].into_iter().chain(extra).unzip();
    let all: Vec<_> = names.iter().zip(&links).zip(nic_owners(&links)).collect();
    let mtu = |link: &Link| link.mtu.unwrap_or(DEFAULT_MTU);
    for (n, ((name, link), owner)) in all.iter().enumerate() {
        for (m, ((other, earlier), its_owner)) in all.iter().enumerate().take(n) {
            let problem = if owner != its_owner {
                let Some(nic) = link.cards.iter().find(|nic| earlier.cards.contains(nic)) else {
                    continue;
                };
                format!("both have the NIC {nic}: give them the same `cards`, or separate ones")
            } else if link.vlan == earlier.vlan {
                format!("have the same NICs and VLAN: give {name} a `vlan` or `cards` of its own")
            } else if m == *owner && link.bond != Bond::None && link.bond != earlier.bond {
                "have the same NICs, but not the same `bond`".to_owned()
            } else if [(link, earlier), (earlier, link)].iter().any(|(a, b)| a.vlan == 0 && mtu(a) < mtu(b)) {
                "have the same NICs, so the one without a `vlan` needs the largest `mtu`".to_owned()
            } else {
                continue;
            };
            return Some(format!("the networks {other} and {name} {problem}"));
        }
    }
    None
}

/// A machine needs one address for each kind of its traffic that has left the machines' network.
fn traffic(network: &Network, machine: &PlannedMachine) -> Vec<String> {
    let uses_etcd = machine.parts.contains(&Part::Etcd) || machine.parts.contains(&Part::ControlPlane);
    let kinds = [(Traffic::Pods, machine.is_node()), (Traffic::Etcd, uses_etcd), (Traffic::NodeApi, true)];
    let problem = |(kind, is_used): (Traffic, bool)| {
        let name = &network.extra.iter().find(|extra| is_used && extra.carries.contains(&kind))?.name;
        match network.joined(machine).filter(|(extra, _)| extra.carries.contains(&kind)).count() {
            0 => Some(format!("the network {name} carries {kind}: add `addresses = {{ {name} = \"…\" }}`")),
            1 => None,
            _ => Some(format!("several of its networks carry {kind}: choose one")),
        }
    };
    kinds.into_iter().filter_map(problem).collect()
}

#[cfg(test)]
mod tests {
    use machine_config::machine::Addressing;

    use super::super::parse_shipped;
    use super::*;

    const SITE: &str = r#"
name = "site"
endpoint = { virtual-address = "10.0.0.100" }
[network]
machines = "10.0.0.0/24"
gateway = "10.0.0.1"
vlan = 10
routes = [{ to = "10.5.0.0/16", via = "10.0.0.2" }]
subnet = [{ machines = "10.0.1.0/25", gateway = "10.0.1.1", vlan = 11 }]
extra = [{ name = "back", subnet = "10.1.0.0/24", vlan = 20, mtu = 9000, carries = "etcd" }]
[[machine]]
name = "s1"
role = "single"
address = "10.0.0.11"
addresses = { back = "10.1.0.11" }
[[machine]]
name = "w1"
role = "worker"
address = "10.0.1.12"
cards = ["igb"]
"#;

    #[test]
    fn a_machine_gets_gateway_vlan_and_routes_of_its_own_subnet() {
        let plan = parse_shipped(SITE).unwrap();
        let [first, second] = [0, 1].map(|n| plan.network.of(&plan.machines[n]));
        let (subnet, gateway) = ("10.0.1.12/25".parse().unwrap(), Some([10, 0, 1, 1].into()));
        assert_eq!(second.addressing, Addressing::Static { subnet, gateway });
        assert_eq!(
            (first.link.vlan, first.routes.len(), second.link.vlan, second.routes.len()),
            (10, 1, 11, 0)
        );
        assert_eq!(second.link.cards, [NicSelector::Driver("igb".to_owned())]);
        let member = plan.network.member(&plan.machines[0]);
        let addresses = [Traffic::Etcd, Traffic::Pods].map(|traffic| member.address_for(traffic).to_string());
        assert_eq!(addresses, ["10.1.0.11", "10.0.0.11"]);
    }

    #[test]
    fn addresses_may_have_the_prefix_length_of_their_own_subnet() {
        let copied = SITE.replace("10.0.1.12", "10.0.1.12/25").replace("10.1.0.11", "10.1.0.11/24");
        assert_eq!(parse_shipped(&copied), parse_shipped(SITE));
    }

    #[test]
    fn sites_that_cannot_work_are_refused_with_the_reason() {
        for (old, new, reason) in [
            ("10.0.0.100", "10.0.1.100", "machine s1 is not in 10.0.1.0/25"),
            ("gateway = \"10.0.0.1\"", "", "needs a `gateway`"),
            ("10.0.1.1\"", "10.0.2.1\"", "is not in 10.0.1.0/25"),
            ("10.0.1.12", "10.0.1.1", "already the address of the gateway"),
            ("10.1.0.0/24", "10.0.1.0/24", "overlap"),
            ("10.1.0.0/24", "fd00::/64", "IPv6"),
            ("vlan = 20", "vlan = 10", "same NICs and VLAN"),
            ("vlan = 20", "vlan = 4095", "no VLAN 4095"),
            ("vlan = 20", "vlan = 20, bond = 'lacp'", "not the same `bond`"),
            ("vlan = 10", "", "needs the largest `mtu`"),
            ("9000", "900", "use an MTU"),
            ("10.0.0.2", "10.9.0.2", "router 10.9.0.2 is not in"),
            ("10.5.0.0/16", "10.244.3.0/24", "the cluster's own"),
            ("10.5.0.0/16", "0.0.0.0/0", "default route"),
            ("\"etcd\"", "\"pods\"", "machine w1: the network back carries pods"),
            ("back = ", "bakc = ", "has the name bakc"),
            ("10.1.0.11", "10.1.0.255", "not a host address"),
            ("10.1.0.11", "10.1.0", "is not an IPv4 address"),
            ("igb", "eno1", "can change at each boot"),
        ] {
            let error = parse_shipped(&SITE.replacen(old, new, 1)).expect_err(new).to_string();
            assert!(error.contains(reason), "{new}: {error}");
        }
    }
}
