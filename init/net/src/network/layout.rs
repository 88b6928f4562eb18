//! Decides which NICs belong to which network, and which bonds and VLANs the machine needs. Pure.

use std::cmp::Reverse;

use machine_config::link::{Bond, DEFAULT_MTU, Link, MACHINES, NicSelector, nic_owners};
use machine_config::machine::Network;
use serde::{Deserialize, Serialize};

use super::nic::{Hints, Nic, NoNic};

/// A setting of an interface. Each step needs only earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    Up { name: String },
    Bond { name: String, mode: Bond },
    Member { name: String, bond: String },
    Vlan { name: String, parent: String, id: u16 },
    Mtu { name: String, bytes: u32 },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    pub steps: Vec<Step>,
    /// The interface of each network.
    pub interfaces: Vec<Result<String, NoNic>>,
}

/// The names and links of a machine's networks. The machines' network comes first.
#[derive(Debug, Clone)]
pub struct Networks(Vec<(String, Link)>);

impl Networks {
    pub fn only(link: &Link) -> Self {
        Self(vec![(MACHINES.to_owned(), link.clone())])
    }

    pub fn of(network: &Network) -> Self {
        let mut all = Self::only(&network.link);
        all.0.extend(network.extra.iter().map(|extra| (extra.name.clone(), extra.link.clone())));
        all
    }

    /// The NICs of the network at `position`, in an order that does not depend on when drivers were loaded.
    pub(crate) fn nics_of(&self, position: usize, nics: &[Nic], hints: Hints) -> Result<Vec<Nic>, NoNic> {
        let all = || nics.iter().filter(|nic| nic.has_device && !nic.has_master).cloned();
        let mut own: Vec<Nic> = all().filter(|nic| self.owner(nic, hints) == Some(position)).collect();
        own.sort_by_key(|nic| (nic.device.pci.clone(), nic.mac));
        match self.0.get(position) {
            _ if all().next().is_none() => Err(NoNic::None),
            Some((network, _)) if own.is_empty() => {
                Err(NoNic::NoMatch { network: network.clone(), found: all().collect() })
            }
            _ => Ok(own),
        }
    }

    /// An address counts more than a driver. Without `cards`, the machines' network gets the remaining NICs.
    fn owner(&self, nic: &Nic, hints: Hints) -> Option<usize> {
        if hints.configured == Some(nic.mac) {
            return Some(0);
        }
        let weight = |selector: &NicSelector| match selector {
            NicSelector::Mac(mac) => (*mac == nic.mac).then_some(2),
            NicSelector::Pci(address) => (nic.device.pci.as_ref() == Some(address)).then_some(2),
            NicSelector::Driver(driver) => (nic.device.driver.as_ref() == Some(driver)).then_some(1),
        };
        let claims = self.0.iter().enumerate().filter_map(|(position, (_, link))| {
            let takes_rest =
                position == 0 && link.cards.is_empty() && (link.bond == Bond::None || !nic.device.is_usb);
            let weight = link.cards.iter().filter_map(weight).max().or(takes_rest.then_some(0))?;
            Some((Reverse(weight), position))
        });
        claims.min().map(|(_, position)| position)
    }

    /// `first` is the NIC of the machines' network. A bond gets its MAC address.
    pub fn layout(&self, first: &Nic, nics: &[Nic], hints: Hints) -> Layout {
        let links: Vec<&Link> = self.0.iter().map(|(_, link)| link).collect();
        let owners = nic_owners(&links);
        let mut layout = Layout { steps: Vec::new(), interfaces: Vec::new() };
        let mut parents: Vec<Result<String, NoNic>> = Vec::new();
        for ((network, link), owner) in self.0.iter().zip(&owners) {
            let sharing = links.iter().zip(&owners).filter(|(_, other)| *other == owner);
            let mtus = sharing.map(|(link, _)| link.mtu);
            let largest = mtus.clone().flatten().next().and(mtus.map(|mtu| mtu.unwrap_or(DEFAULT_MTU)).max());
            let parent = parents.get(*owner).cloned().unwrap_or_else(|| {
                let mut own = match (owner, link.bond) {
                    (0, Bond::None) => vec![first.clone()],
                    _ => self.nics_of(*owner, nics, hints)?,
                };
                own.sort_by_key(|nic| nic.index != first.index);
                let name = layout.add_nics(network, link.bond, own)?;
                layout.steps.extend(largest.map(|bytes| Step::Mtu { name: name.clone(), bytes }));
                Ok(name)
            });
            parents.push(parent.clone());
            let interface = parent.map(|parent| {
                if link.vlan == 0 {
                    return parent;
                }
                let name = format!("vlan-{network}");
                layout.steps.push(Step::Vlan { name: name.clone(), parent, id: link.vlan });
                // A VLAN would inherit the MTU of its parent.
                let bytes = link.mtu.or(largest.and(Some(DEFAULT_MTU)));
                layout.steps.extend(bytes.map(|bytes| Step::Mtu { name: name.clone(), bytes }));
                name
            });
            layout.interfaces.push(interface);
        }
        layout
    }
}

impl Layout {
    /// Returns the name of the bond, or of the first NIC.
    fn add_nics(&mut self, network: &str, mode: Bond, nics: Vec<Nic>) -> Result<String, NoNic> {
        let mut names = nics.into_iter().map(|nic| nic.name);
        if mode == Bond::None {
            let name = names.next().ok_or(NoNic::None)?;
            self.steps.push(Step::Up { name: name.clone() });
            return Ok(name);
        }
        let bond = format!("bond-{network}");
        self.steps.push(Step::Bond { name: bond.clone(), mode });
        self.steps.extend(names.map(|name| Step::Member { name, bond: bond.clone() }));
        Ok(bond)
    }

    /// The interface with the machine's own address.
    pub fn main(&self) -> Result<String, NoNic> {
        self.interfaces.first().cloned().unwrap_or(Err(NoNic::None))
    }

    pub(super) fn mtu(&self, interface: &str) -> Option<u32> {
        self.steps.iter().find_map(|step| match step {
            Step::Mtu { name, bytes } if name == interface => Some(*bytes),
            _ => None,
        })
    }

    /// NICs without a carrier. A bond needs two with one, and may have more NICs than cables.
    pub(super) fn unplugged<'a>(&self, nics: &'a [Nic]) -> Vec<&'a Nic> {
        let find = |name: &str| nics.iter().find(|nic| nic.name == name);
        let cables = |of: &str| {
            let members = self.steps.iter().filter_map(|step| match step {
                Step::Member { name, bond } if bond == of => find(name),
                _ => None,
            });
            members.filter(|nic| nic.has_carrier).count()
        };
        let needed = self.steps.iter().filter_map(|step| match step {
            Step::Up { name } => find(name),
            Step::Member { name, bond } if cables(bond) < 2 => find(name),
            _ => None,
        });
        needed.filter(|nic| !nic.has_carrier).collect()
    }
}

#[cfg(test)]
mod tests {
    use machine_config::mac::Mac;

    use super::super::nic::Device;
    use super::*;

    /// Two fast NICs, two slow ones of which the last has no cable, and a management controller.
    fn server() -> Vec<Nic> {
        let nic = |(n, driver): (u8, &str)| Nic {
            index: n.into(),
            name: format!("eth{n}"),
            mac: Mac([2, 0, 0, 0, 0, n]),
            has_device: true,
            has_master: false,
            has_carrier: n != 3,
            device: Device {
                pci: Some(format!("0000:0{n}:00.0")),
                driver: Some(driver.to_owned()),
                is_usb: n == 4,
            },
        };
        (0..).zip(["ixgbe", "ixgbe", "igb", "igb", "cdc_ether"]).map(nic).collect()
    }

    fn layout(first: usize, links: &[&str]) -> Layout {
        let network = |(name, link): (&str, &&str)| (name.to_owned(), toml::from_str(link).unwrap());
        let networks = Networks([MACHINES, "a", "b"].into_iter().zip(links).map(network).collect());
        networks.layout(&server()[first], &server(), Hints::default())
    }

    fn steps(layout: &Layout) -> Vec<String> {
        let text = |step: &Step| match step {
            Step::Up { name } | Step::Bond { name, .. } => name.clone(),
            Step::Member { name, .. } => format!("+{name}"),
            Step::Vlan { name, parent, id } => format!("{name}={parent}.{id}"),
            Step::Mtu { name, bytes } => format!("{name} {bytes}"),
        };
        layout.steps.iter().map(text).collect()
    }

    #[test]
    fn a_bond_begins_with_the_chosen_nic_and_leaves_out_usb_and_other_networks() {
        let layout = layout(1, &["bond = '802.3ad'", "cards = ['02:00.0']"]);
        assert_eq!(steps(&layout), ["bond-machines", "+eth1", "+eth0", "+eth3", "eth2"]);
        assert!(layout.unplugged(&server()).is_empty(), "two cables are enough");
    }

    #[test]
    fn jumbo_frames_of_one_vlan_do_not_reach_the_others() {
        let layout = layout(0, &["vlan = 10", "vlan = 20\nmtu = 9000"]);
        let vlans = ["vlan-machines=eth0.10", "vlan-machines 1500", "vlan-a=eth0.20", "vlan-a 9000"];
        assert_eq!(steps(&layout), [&["eth0", "eth0 9000"][..], &vlans].concat());
    }

    #[test]
    fn networks_with_the_same_nics_share_their_bond() {
        let bond = "cards = ['igb']\nbond = 'active-backup'";
        let layout = layout(0, &["", bond, &format!("{bond}\nvlan = 7")]);
        assert_eq!(steps(&layout), ["eth0", "bond-a", "+eth2", "+eth3", "vlan-b=bond-a.7"]);
        assert_eq!(layout.unplugged(&server()), [&server()[3]]);
    }

    #[test]
    fn an_address_counts_more_than_a_driver() {
        let layout = layout(0, &["", "cards = ['igb']", "cards = ['02:00:00:00:00:02']"]);
        assert_eq!(steps(&layout), ["eth0", "eth3", "eth2"]);
    }

    #[test]
    fn a_missing_nic_concerns_only_its_own_network() {
        let layout = layout(0, &["", "cards = ['ice']"]);
        assert_eq!(layout.main().unwrap(), "eth0");
        let problem = layout.interfaces[1].clone().unwrap_err().to_string();
        assert!(problem.contains("eth2 02:00:00:00:00:02 0000:02:00.0 igb"), "{problem}");
    }
}
