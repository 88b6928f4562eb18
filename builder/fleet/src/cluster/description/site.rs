//! The networks of each machine: combines the shared settings with the machine's own.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use machine_config::link::{ExtraAddress, ExtraNetwork, Link, MACHINES, NicSelector, Route};
use machine_config::machine::{self, Addressing, Machine};

use super::format::{Extra, Network, PlannedAddressing, PlannedMachine};

/// A subnet with the own addresses of machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MachineSubnet {
    pub subnet: Ipv4Net,
    pub gateway: Option<Ipv4Addr>,
    pub vlan: u16,
}

impl Network {
    fn first_subnet(&self) -> MachineSubnet {
        MachineSubnet { subnet: self.machines, gateway: self.gateway, vlan: self.vlan }
    }

    pub fn machine_subnets(&self) -> impl Iterator<Item = MachineSubnet> {
        let others = self.subnets.iter().filter_map(|other| match (other.machines, other.gateway) {
            (IpNet::V4(subnet), IpAddr::V4(gateway)) => Some(MachineSubnet {
                subnet: subnet.trunc(),
                gateway: Some(gateway),
                vlan: other.vlan.unwrap_or(self.vlan),
            }),
            _ => None,
        });
        [self.first_subnet()].into_iter().chain(others)
    }

    /// The subnet that contains `address`, or else the first one.
    pub fn subnet_of(&self, address: Ipv4Addr) -> MachineSubnet {
        self.machine_subnets().find(|found| found.subnet.contains(&address)).unwrap_or(self.first_subnet())
    }

    /// The extra networks of a machine, with its address in each.
    pub(super) fn joined(&self, machine: &PlannedMachine) -> impl Iterator<Item = (&Extra, IpAddr)> {
        self.extra.iter().filter_map(|extra| Some((extra, *machine.addresses.get(&extra.name)?)))
    }

    /// The section `network` of a machine's config.
    pub fn of(&self, machine: &PlannedMachine) -> machine::Network {
        let MachineSubnet { subnet, gateway, vlan } = self.subnet_of(machine.address);
        let cards = |name: &str, shared: &Vec<NicSelector>| machine.cards.get(name).unwrap_or(shared).clone();
        let extra = |(extra, address): (&Extra, IpAddr)| ExtraNetwork {
            name: extra.name.clone(),
            address: IpNet::new(address, extra.subnet.prefix_len()).unwrap_or(extra.subnet),
            link: Link {
                cards: cards(&extra.name, &extra.cards),
                bond: extra.bond,
                vlan: extra.vlan,
                mtu: extra.mtu,
            },
            routes: routes_in(extra.subnet, &extra.routes),
        };
        machine::Network {
            addressing: match machine.addressing {
                PlannedAddressing::Dhcp => Addressing::Dhcp {},
                PlannedAddressing::Static => Addressing::Static {
                    subnet: Ipv4Net::new(machine.address, subnet.prefix_len()).unwrap_or(subnet),
                    gateway,
                },
            },
            address: machine.address,
            resolvers: self.resolvers.clone(),
            time_servers: self.time_server_addresses(),
            time_server_names: self.time_server_names(),
            link: Link {
                cards: cards(MACHINES, &self.cards),
                bond: machine.bond.unwrap_or(self.bond),
                vlan: machine.vlan.unwrap_or(vlan),
                mtu: self.mtu,
            },
            routes: routes_in(subnet.into(), &self.routes),
            extra: self.joined(machine).map(extra).collect(),
        }
    }

    /// A machine's entry in the configs of all machines.
    pub fn member(&self, machine: &PlannedMachine) -> Machine {
        let extra = |(extra, address): (&Extra, _)| ExtraAddress { address, carries: extra.carries.clone() };
        Machine {
            name: machine.name.clone(),
            parts: machine.parts.clone(),
            address: machine.address,
            labels: machine.labels.clone(),
            taints: machine.taints.clone(),
            extra: self.joined(machine).map(extra).collect(),
        }
    }
}

fn routes_in(subnet: IpNet, routes: &[Route]) -> Vec<Route> {
    let usable = routes.iter().filter(|route| route.via.is_none_or(|via| subnet.contains(&via)));
    usable.map(|route| Route { to: route.to.trunc(), ..*route }).collect()
}
