//! The lab's network: the subnet, the gateway, and the machines' addresses and names.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::Mac;

/// How frames are separated on the socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// A frame per message of a `SOCK_SEQPACKET` socket: the `bess` transport of User-mode Linux.
    Message,
    /// A frame per read and write of a tap interface.
    Tap,
    /// A big-endian 32-bit length before each frame on a `SOCK_STREAM` socket: QEMU's `-netdev stream`.
    Stream,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
}

/// A service of the host for the machines of a lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostService {
    /// The port of the gateway.
    pub port: u16,
    pub protocol: Protocol,
    /// The address on the host.
    pub address: SocketAddr,
}

/// A machine with a reserved address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Host {
    /// Its name in DNS and DHCP.
    pub name: String,
    pub mac: Mac,
    pub address: Ipv4Addr,
}

/// Another subnet, with a broadcast domain of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Subnet {
    pub gateway: Ipv4Addr,
    pub prefix: u8,
    /// The gateway forwards packets between all routed subnets and the first one.
    pub routed: bool,
}

/// A NIC of a machine, and the settings of its port of the switch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct CableSpec {
    pub mac: Mac,
    /// Slot on the first PCI bus of QEMU.
    pub slot: Option<u8>,
    /// The largest MTU that the machine will set.
    pub mtu: Option<u32>,
    /// Each VLAN of the port, 0 for frames without a tag, with the machine's address in it.
    pub vlans: Vec<(u16, Ipv4Addr)>,
    /// Ports with the same key are one link by 802.3ad.
    pub lacp_key: Option<u16>,
}

impl CableSpec {
    pub fn plain(mac: Mac, address: Ipv4Addr) -> Self {
        Self { mac, slot: None, mtu: None, vlans: vec![(0, address)], lacp_key: None }
    }
}

/// The subnets behind one switch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Network {
    /// The address of the switch's built-in port: router, DNS, SNTP and DHCP server of the lab.
    pub gateway: Ipv4Addr,
    /// Prefix length.
    pub prefix: u8,
    #[serde(default)]
    pub hosts: Vec<Host>,
    /// More names for DNS, such as the cluster's endpoint.
    #[serde(default)]
    pub names: BTreeMap<String, Ipv4Addr>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Subnet>,
}

impl Network {
    /// Locally administered, and outside the range of the machines.
    pub const GATEWAY_MAC: Mac = Mac([0x52, 0x54, 0x00, 0x4d, 0xff, 0x01]);

    pub fn netmask(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX.checked_shl(32 - u32::from(self.prefix.min(32))).unwrap_or(0))
    }

    pub fn broadcast(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.gateway.to_bits() | !self.netmask().to_bits())
    }

    /// Whether an address is in this network.
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        let mask = self.netmask().to_bits();
        address.to_bits() & mask == self.gateway.to_bits() & mask
    }

    pub fn host(&self, mac: Mac) -> Option<&Host> {
        self.hosts.iter().find(|host| host.mac == mac && self.contains(host.address))
    }

    /// The address of a name, which has no final dot. Case does not matter.
    pub fn resolve(&self, name: &str) -> Option<Ipv4Addr> {
        let host = self.hosts.iter().find(|host| host.name.eq_ignore_ascii_case(name));
        let listed = || self.names.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        host.map(|host| host.address).or_else(|| listed().map(|(_, address)| *address))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn example() -> Network {
        let host = |name: &str, number: u8, address: u8| Host {
            name: name.to_owned(),
            mac: Mac([0x52, 0x54, 0, 0x4d, 0, number]),
            address: Ipv4Addr::new(10, 77, 0, address),
        };
        Network {
            gateway: Ipv4Addr::new(10, 77, 0, 1),
            prefix: 24,
            others: Vec::new(),
            hosts: vec![host("lb1", 1, 10), host("w1", 2, 21)],
            names: BTreeMap::from([("api.demo.internal".to_owned(), Ipv4Addr::new(10, 77, 0, 10))]),
        }
    }

    #[test]
    fn names_are_found_in_any_case_and_nothing_else_is() {
        let network = example();
        assert_eq!(network.resolve("W1"), Some(Ipv4Addr::new(10, 77, 0, 21)));
        assert_eq!(network.resolve("API.demo.internal"), Some(Ipv4Addr::new(10, 77, 0, 10)));
        assert_eq!(network.resolve("w2"), None);
    }

    #[test]
    fn mask_and_broadcast_follow_the_prefix() {
        let network = example();
        assert_eq!(network.netmask(), Ipv4Addr::new(255, 255, 255, 0));
        assert_eq!(network.broadcast(), Ipv4Addr::new(10, 77, 0, 255));
        assert_eq!(Network { prefix: 0, ..example() }.netmask(), Ipv4Addr::UNSPECIFIED);
    }
}
