//! What keeps its old addresses when a cluster moves.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Result;
use ipnet::IpNet;
use machine_config::families::Family;
use machine_config::machine::Addressing;
use machine_config::{MachineConfig, PlainConfig};

use crate::kubernetes::Kubernetes;

/// The networks and addresses that the cluster leaves.
#[derive(Debug)]
pub(super) struct Left {
    old: BTreeSet<IpNet>,
    new: BTreeSet<IpNet>,
    pub notes: BTreeSet<String>,
}

impl Left {
    pub(super) fn of<'a>(moves: impl Iterator<Item = (&'a PlainConfig, &'a MachineConfig)>) -> Self {
        let mut left = Self { old: BTreeSet::new(), new: BTreeSet::new(), notes: BTreeSet::new() };
        for (old, new) in moves {
            for (network, subnets) in [(&old.network, &mut left.old), (&new.network, &mut left.new)] {
                subnets.insert(match network.addressing {
                    Addressing::Static { subnet, .. } => subnet.trunc().into(),
                    Addressing::Dhcp {} | Addressing::None {} => network.address.first.into(),
                });
                let ipv6 = network.address.of(Family::V6).zip(network.ipv6);
                subnets.extend(ipv6.and_then(|(own, settings)| IpNet::new(own, settings.prefix_length).ok()));
            }
            left.notes.insert(
                "machines.toml of other operators and jobs, and the targets of Prometheus".to_owned(),
            );
            if new.network.addressing == (Addressing::Dhcp {}) {
                left.notes.insert("the addresses that your DHCP server assigns".to_owned());
            }
            let (from, to) = (&old.cluster.endpoint, &new.cluster.endpoint);
            if from.url() != to.url() {
                left.notes.insert(format!("kubeconfigs of other users, which have {}", from.url()));
            }
            if to.host.parse::<IpAddr>().is_err() {
                left.notes.insert(format!("the DNS record of {}, and a load balancer of your own", to.host));
            }
        }
        left
    }

    pub(super) fn note(&mut self, place: &str, text: &str) {
        let words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        let words = words.chain(text.split(|c: char| !c.is_ascii_hexdigit() && c != ':'));
        for address in words.filter_map(|word| word.parse::<IpAddr>().ok()) {
            let has = |subnets: &BTreeSet<IpNet>| subnets.iter().any(|subnet| subnet.contains(&address));
            if has(&self.old) && !has(&self.new) {
                self.notes.insert(format!("{address} in {place}"));
            }
        }
    }

    pub(super) async fn note_objects(&mut self, api: &Kubernetes) -> Result<()> {
        for (kind, field) in [("persistentvolumes", "/spec"), ("services", "/status/loadBalancer")] {
            let note = |object: serde_json::Value| {
                let name = object["metadata"]["name"].as_str().unwrap_or_default();
                let text = object.pointer(field).map(ToString::to_string).unwrap_or_default();
                self.note(&format!("{kind}/{name}"), &text);
            };
            api.for_each(&format!("/api/v1/{kind}"), "", note).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_a_network_that_is_left_are_named() {
        let subnets = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
        let (old, new) = (subnets(&["10.0.0.0/24", "10.1.0.0/24"]), subnets(&["10.1.0.0/24"]));
        let mut left = Left { old, new, notes: BTreeSet::new() };
        left.note("a file", "addresses = ['10.0.0.240-10.1.0.5'] # 1.1.1.1 110.0.0.1");
        assert_eq!(Vec::from_iter(left.notes), ["10.0.0.240 in a file"]);
    }
}
