//! Gives a lab the subnets, NICs and cables that a cluster's description expects.

use std::net::IpAddr;

use anyhow::{Context as _, Result, bail};
use cluster::Plan;
use cluster::description::PlannedMachine;
use ipnet::IpNet;
use lab::{CableSpec, Mac, NicModel, Subnet};
use machine_config::families::{Dual, nth_address};
use machine_config::link::{Bond, DEFAULT_MTU, Link, NicSelector, nic_owners};

/// The subnets besides the first one.
pub(crate) fn subnets(plan: &Plan) -> Vec<Subnet> {
    let subnet = |both: Dual<IpNet>, routed| Subnet {
        gateway: both.first.addr(),
        prefix: both.first.prefix_len(),
        ipv6: both.second,
        routed,
    };
    let racks = plan
        .network
        .subnets
        .iter()
        .map(|rack| subnet(gateways(plan, rack.machines, rack.gateway.iter()), true));
    let extra = plan.network.extra.iter().map(|extra| {
        let mut routers = extra.routes.iter().filter_map(|route| route.via);
        subnet(gateways(plan, extra.subnet, routers.clone()), routers.next().is_some())
    });
    racks.chain(extra).collect()
}

/// The addresses of the lab's gateway: those of the description's routers, or else the first free ones.
pub(crate) fn gateways(
    plan: &Plan,
    subnets: Dual<IpNet>,
    routers: impl Iterator<Item = IpAddr> + Clone,
) -> Dual<IpNet> {
    let is_free = |host: &IpAddr| {
        plan.machines
            .iter()
            .flat_map(|it| it.addresses.values().chain([&it.address]))
            .all(|used| !used.includes(*host))
    };
    subnets.map(|subnet| {
        let named = routers.clone().find(|router| subnet.contains(router));
        let address = named.or_else(|| (1..u32::MAX).map(|n| nth_address(subnet, n)).find(is_free));
        address.and_then(|address| IpNet::new(address, subnet.prefix_len()).ok()).unwrap_or(subnet)
    })
}

/// The MAC address of a cable of the machine at `index`, unless the description has one.
pub(crate) fn default_mac(index: usize, cable: u8) -> Mac {
    let [.., high, low] = (index + 1).to_be_bytes();
    Mac([0x52, 0x54, cable, 0x4d, high, low])
}

/// The cables of the machine at `index` of the description. `model` is None under User-mode Linux.
pub(crate) fn of(
    plan: &Plan,
    index: usize,
    machine: &PlannedMachine,
    model: Option<NicModel>,
) -> Result<Vec<CableSpec>> {
    let network = plan.network.of(machine);
    let extra = network.extra.iter().map(|extra| (&extra.link, extra.address.first.addr()));
    let all: Vec<(&Link, IpAddr)> =
        [(&network.link, network.address.first)].into_iter().chain(extra).collect();
    let owners = nic_owners(&all.iter().map(|(link, _)| *link).collect::<Vec<_>>());
    let number = u16::try_from(index + 1).context("numbering the machines")?;
    let mut cables: Vec<CableSpec> = Vec::new();
    for (owner, (link, _)) in all.iter().enumerate().filter(|(n, _)| owners.contains(n)) {
        let sharing =
            all.iter().zip(&owners).filter(|(_, other)| **other == owner).map(|(network, _)| network);
        let first = u8::try_from(cables.len()).context("numbering the cables")?;
        let own = machine.mac.filter(|_| owner == 0).map(|mac| Mac(mac.0));
        let nics = nics(link, own, model).with_context(|| format!("making the NICs of {}", machine.name))?;
        cables.extend((first..=u8::MAX).zip(nics).map(|(n, (mac, slot))| CableSpec {
            mac: mac.unwrap_or(default_mac(index, n)),
            slot,
            mtu: sharing.clone().filter_map(|(link, _)| link.mtu).max().filter(|mtu| *mtu > DEFAULT_MTU),
            vlans: sharing.clone().map(|(link, address)| (link.vlan, *address)).collect(),
            lacp_key: (link.bond == Bond::Lacp).then_some(number << 4 | u16::from(first)),
        }));
    }
    Ok(cables)
}

/// The MAC address and PCI slot of each NIC, where the description names them.
fn nics(link: &Link, first: Option<Mac>, model: Option<NicModel>) -> Result<Vec<(Option<Mac>, Option<u8>)>> {
    let driver = model.map(NicModel::driver);
    let (mut nics, mut takes_any) = (Vec::new(), link.cards.is_empty());
    for selector in &link.cards {
        match selector {
            NicSelector::Mac(mac) => nics.push((Some(Mac(mac.0)), None)),
            NicSelector::Pci(address) if model.and(slot(address)).is_some() => {
                nics.push((None, slot(address)))
            }
            NicSelector::Driver(name) if Some(name.as_str()) == driver => takes_any = true,
            other => bail!(
                "labs have no NIC {other}: in a copy of the description, use MAC addresses or leave `cards` out. With \
                 --driver qemu, the driver of --nic and 00:10.0 to 00:1e.0 work, too"
            ),
        }
    }
    if first.is_some() {
        nics.retain(|(mac, _)| *mac != first);
        nics.insert(0, (first, None));
    }
    if takes_any {
        nics.resize(nics.len().max(if link.bond == Bond::None { 1 } else { 2 }), (None, None));
    }
    Ok(nics)
}

/// Other devices have the lower slots and the last one.
fn slot(address: &str) -> Option<u8> {
    let slot = u8::from_str_radix(address.strip_prefix("0000:00:")?.strip_suffix(".0")?, 16).ok()?;
    (0x10..0x1f).contains(&slot).then_some(slot)
}
