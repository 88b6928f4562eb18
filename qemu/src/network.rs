//! The lab's network: the subnet, the gateway, and the machines' addresses and names.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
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
    pub address: IpAddr,
}

/// Another subnet, with a broadcast domain of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Subnet {
    pub gateway: IpAddr,
    pub prefix: u8,
    /// The gateway's IPv6 address, besides one for IPv4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<IpNet>,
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
    pub vlans: Vec<(u16, IpAddr)>,
    /// Ports with the same key are one link by 802.3ad.
    pub lacp_key: Option<u16>,
}

impl CableSpec {
    pub fn plain(mac: Mac, address: IpAddr) -> Self {
        Self { mac, slot: None, mtu: None, vlans: vec![(0, address)], lacp_key: None }
    }
}

/// The subnets behind one switch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Network {
    /// The address of the switch's built-in port: router, DNS, SNTP and DHCP server of the lab.
    pub gateway: IpAddr,
    /// Prefix length.
    pub prefix: u8,
    /// The gateway's IPv6 address, besides one for IPv4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<IpNet>,
    #[serde(default)]
    pub hosts: Vec<Host>,
    /// More names for DNS, such as the cluster's endpoint.
    #[serde(default)]
    pub names: BTreeMap<String, IpAddr>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Subnet>,
}

impl Network {
    /// Locally administered, and outside the range of the machines.
    pub const GATEWAY_MAC: Mac = Mac([0x52, 0x54, 0x00, 0x4d, 0xff, 0x01]);

    /// The gateway's addresses.
    pub fn gateways(&self) -> impl Iterator<Item = IpNet> + use<> {
        IpNet::new(self.gateway, self.prefix).into_iter().chain(self.ipv6)
    }

    pub(crate) fn gateway_v4(&self) -> Option<Ipv4Net> {
        self.gateways().find_map(|it| if let IpNet::V4(it) = it { Some(it) } else { None })
    }

    pub(crate) fn gateway_v6(&self) -> Option<Ipv6Net> {
        self.gateways().find_map(|it| if let IpNet::V6(it) = it { Some(it) } else { None })
    }

    pub(crate) fn is_gateway(&self, address: IpAddr) -> bool {
        self.gateways().any(|it| it.addr() == address)
    }

    /// Whether an address is in this network.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.gateways().any(|it| it.contains(&address))
    }

    pub fn host(&self, mac: Mac) -> Option<&Host> {
        self.hosts.iter().find(|host| host.mac == mac && self.contains(host.address))
    }

    /// The address of a name, which has no final dot. Case does not matter.
    pub fn resolve(&self, name: &str) -> Option<IpAddr> {
        let host = self.hosts.iter().find(|host| host.name.eq_ignore_ascii_case(name));
        let listed = || self.names.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        host.map(|host| host.address).or_else(|| listed().map(|(_, address)| *address))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    pub(crate) fn example() -> Network {
        let host = |name: &str, number: u8, address: u8| Host {
            name: name.to_owned(),
            mac: Mac([0x52, 0x54, 0, 0x4d, 0, number]),
            address: IpAddr::V4(Ipv4Addr::new(10, 77, 0, address)),
        };
        Network {
            gateway: IpAddr::V4(Ipv4Addr::new(10, 77, 0, 1)),
            prefix: 24,
            ipv6: None,
            others: Vec::new(),
            hosts: vec![host("lb1", 1, 10), host("w1", 2, 21)],
            names: BTreeMap::from([(
                "api.demo.internal".to_owned(),
                IpAddr::V4(Ipv4Addr::new(10, 77, 0, 10)),
            )]),
        }
    }

    #[test]
    fn names_are_found_in_any_case_and_nothing_else_is() {
        let network = example();
        assert_eq!(network.resolve("W1"), Some(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 21))));
        assert_eq!(network.resolve("API.demo.internal"), Some(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 10))));
        assert_eq!(network.resolve("w2"), None);
    }
}
