//! How a machine connects to a network: NICs, bond, VLAN, MTU and routes.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::families::Dual;
use crate::is_default;
use crate::mac::Mac;

/// The name of the network with the machines' own addresses.
pub const MACHINES: &str = "machines";
/// Ethernet's MTU.
pub const DEFAULT_MTU: u32 = 1500;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Link {
    /// If empty, the machines' network may use any NIC, and another network shares its NIC or bond.
    #[serde(skip_serializing_if = "is_default")]
    pub cards: Vec<NicSelector>,
    #[serde(skip_serializing_if = "is_default")]
    pub bond: Bond,
    /// 0 for frames without a tag.
    #[serde(skip_serializing_if = "is_default")]
    pub vlan: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub mtu: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Bond {
    #[default]
    None,
    ActiveBackup,
    #[serde(rename = "802.3ad", alias = "lacp")]
    Lacp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum NicSelector {
    Mac(Mac),
    /// As in sysfs: `0000:03:00.0`.
    Pci(String),
    Driver(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Route {
    pub to: IpNet,
    /// None if the destination is on the link.
    #[serde(default, skip_serializing_if = "is_default")]
    pub via: Option<IpAddr>,
}

/// A network of a machine besides that of its own address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExtraNetwork {
    pub name: String,
    pub address: Dual<IpNet>,
    pub link: Link,
    #[serde(default, skip_serializing_if = "is_default")]
    pub routes: Vec<Route>,
}

/// A machine's address in an extra network, for the other machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExtraAddress {
    pub address: Dual<IpAddr>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub carries: BTreeSet<Traffic>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Traffic {
    Pods,
    Etcd,
    NodeApi,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.via {
            Some(via) => write!(f, "{} via {via}", self.to),
            None => write!(f, "{}", self.to),
        }
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pods => "pods",
            Self::Etcd => "etcd",
            Self::NodeApi => "node-api",
        })
    }
}

/// For each link of a machine, the position of the first link with the same NICs. The machines' network comes first.
#[must_use]
pub fn nic_owners(links: &[&Link]) -> Vec<usize> {
    let owner = |link: &&Link| links.iter().position(|other| other.cards == link.cards);
    links.iter().map(|link| owner(link).filter(|_| !link.cards.is_empty()).unwrap_or(0)).collect()
}

impl Link {
    /// The kernel argument with the link for a machine that has no config yet: `VLAN,BOND,CARD…`.
    pub const ARGUMENT: &str = "slipway.link=";
    const BONDS: [(Bond, &str); 3] =
        [(Bond::None, "none"), (Bond::ActiveBackup, "active-backup"), (Bond::Lacp, "802.3ad")];

    /// None if a single NIC without a tag is enough.
    #[must_use]
    pub fn to_argument(&self) -> Option<String> {
        let (_, bond) = Self::BONDS.iter().find(|(bond, _)| *bond == self.bond)?;
        let cards: String = self.cards.iter().map(|nic| format!(",{nic}")).collect();
        (self.vlan != 0 || self.bond != Bond::None)
            .then(|| format!("{}{},{bond}{cards}", Self::ARGUMENT, self.vlan))
    }

    #[must_use]
    pub fn from_cmdline(cmdline: &str) -> Option<Self> {
        let text = cmdline.split_ascii_whitespace().find_map(|word| word.strip_prefix(Self::ARGUMENT))?;
        let mut fields = text.split(',');
        let (vlan, mode) = (fields.next()?.parse().ok()?, fields.next()?);
        let (bond, _) = Self::BONDS.into_iter().find(|(_, name)| *name == mode)?;
        Some(Self {
            cards: fields.map(|nic| nic.parse().ok()).collect::<Option<_>>()?,
            bond,
            vlan,
            mtu: None,
        })
    }
}

impl FromStr for NicSelector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORMS: &str =
            "a MAC address, a PCI address such as \"0000:03:00.0\" or a driver such as \"ixgbe\"";
        if let Some(exact) = text.parse().ok().map(Self::Mac).or_else(|| pci_address(text).map(Self::Pci)) {
            return Ok(exact);
        }
        let is_numbered = |start: &&str| {
            text.strip_prefix(*start).is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        };
        if ["eth", "eno", "ens", "enp", "em", "bond"].iter().any(is_numbered) || text.starts_with("enx") {
            return Err(format!("names such as {text:?} can change at each boot: use {FORMS}"));
        }
        let is_driver = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
            && text.matches('-').count() < 3;
        match is_driver && !text.is_empty() {
            true => Ok(Self::Driver(text.to_owned())),
            false => Err(format!("{text:?} is not {FORMS}")),
        }
    }
}

/// Parses a PCI address as sysfs, `lspci`, `lshw` and udev print it. Returns the form of sysfs.
#[must_use]
pub fn pci_address(text: &str) -> Option<String> {
    let text = text.trim_start_matches("pci@").trim_start_matches("pci-").to_ascii_lowercase();
    let shape: String = text.chars().map(|c| if c.is_ascii_hexdigit() { '0' } else { c }).collect();
    match shape.as_str() {
        "00:00.0" => Some(format!("0000:{text}")),
        "0000:00:00.0" => Some(text),
        _ => None,
    }
}

impl fmt::Display for NicSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mac(mac) => mac.fmt(f),
            Self::Pci(text) | Self::Driver(text) => f.write_str(text),
        }
    }
}

impl TryFrom<String> for NicSelector {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<NicSelector> for String {
    fn from(selector: NicSelector) -> Self {
        selector.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nics_are_read_as_tools_print_them() {
        for text in ["3B:00.1", "0000:3b:00.1", "pci@0000:3b:00.1", "pci-0000:3b:00.1"] {
            assert_eq!(text.parse(), Ok(NicSelector::Pci("0000:3b:00.1".to_owned())));
        }
        assert_eq!("52-54-00-00-00-0A".parse(), Ok(NicSelector::Mac(Mac([0x52, 0x54, 0, 0, 0, 10]))));
        for text in ["mlx5_core", "enic", "ena", "8139cp"] {
            assert_eq!(text.parse(), Ok(NicSelector::Driver(text.to_owned())));
        }
        for text in ["eth0", "enp3s0f1", "eno1", "", "52:54:00:00:00", "52-54-00-00-00", "a b"] {
            assert!(text.parse::<NicSelector>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_link_survives_the_kernel_command_line() {
        let cards = ["ixgbe", "03:00.0"].map(|nic| nic.parse().unwrap()).into();
        let link = Link { cards, bond: Bond::Lacp, vlan: 10, mtu: None };
        assert_eq!(link.to_argument().unwrap(), "slipway.link=10,802.3ad,ixgbe,0000:03:00.0");
        assert_eq!(Link::from_cmdline(&format!("quiet {}", link.to_argument().unwrap())), Some(link));
        assert_eq!(Link::default().to_argument(), None);
    }
}
