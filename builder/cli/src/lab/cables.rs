//! Gives a lab the subnets, NICs and cables that a cluster's description expects.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, Result, bail};
use fleet::cluster::Plan;
use fleet::cluster::description::PlannedMachine;
use ipnet::IpNet;
use lab::{CableSpec, Mac, NicModel, Subnet};
use machine_config::link::{Bond, DEFAULT_MTU, Link, NicSelector, nic_owners};

/// The subnets besides the first one.
pub(super) fn subnets(plan: &Plan) -> Vec<Subnet> {
    let racks = plan.network.machine_subnets().skip(1).filter_map(|rack| {
        Some(Subnet { gateway: rack.gateway?, prefix: rack.subnet.prefix_len(), routed: true })
    });
    let extra = plan.network.extra.iter().filter_map(|extra| {
        let router = extra.routes.iter().find_map(|route| route.via);
        let is_free = |host: &IpAddr| {
            plan.machines.iter().all(|machine| machine.addresses.get(&extra.name) != Some(host))
        };
        let IpAddr::V4(gateway) = router.or_else(|| extra.subnet.hosts().find(is_free))? else { return None };
        Some(Subnet { gateway, prefix: extra.subnet.prefix_len(), routed: router.is_some() })
    });
    racks.chain(extra).collect()
}

/// The cables of the machine at `index` of the description. `model` is None under User-mode Linux.
pub(super) fn of(
    plan: &Plan,
    index: usize,
    machine: &PlannedMachine,
    model: Option<NicModel>,
) -> Result<Vec<CableSpec>> {
    let network = plan.network.of(machine);
    let extra = network.extra.iter().filter_map(|extra| match extra.address {
        IpNet::V4(address) => Some((&extra.link, address.addr())),
        IpNet::V6(_) => None,
    });
    let all: Vec<(&Link, Ipv4Addr)> = [(&network.link, network.address)].into_iter().chain(extra).collect();
    let owners = nic_owners(&all.iter().map(|(link, _)| *link).collect::<Vec<_>>());
    let number = u16::try_from(index + 1).context("numbering the machines")?;
    let [high, low] = number.to_be_bytes();
    let mut cables: Vec<CableSpec> = Vec::new();
    for (owner, (link, _)) in all.iter().enumerate().filter(|(n, _)| owners.contains(n)) {
        let sharing =
            all.iter().zip(&owners).filter(|(_, other)| **other == owner).map(|(network, _)| network);
        let first = u8::try_from(cables.len()).context("numbering the cables")?;
        let own = machine.mac.filter(|_| owner == 0).map(|mac| Mac(mac.0));
        let nics = nics(link, own, model).with_context(|| format!("making the NICs of {}", machine.name))?;
        cables.extend((first..=u8::MAX).zip(nics).map(|(n, (mac, slot))| CableSpec {
            mac: mac.unwrap_or(Mac([0x52, 0x54, n, 0x4d, high, low])),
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
