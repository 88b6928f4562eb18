//! The subnets of a lab. The gateway has an address in each, and is the router between some.

use std::net::IpAddr;

use crate::Network;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SubnetId(pub(super) usize);

impl SubnetId {
    pub(super) const FIRST: Self = Self(0);
}

#[derive(Debug)]
pub(super) struct Subnets {
    first: Network,
    /// Each with all hosts and names, and whether it is routed.
    others: Vec<(Network, bool)>,
}

impl Subnets {
    pub(super) fn new(first: Network) -> Self {
        let others = first.others.iter();
        let others = others.map(|other| {
            (
                Network { gateway: other.gateway, prefix: other.prefix, ipv6: other.ipv6, ..first.clone() },
                other.routed,
            )
        });
        Self { others: others.collect(), first }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Network> {
        [&self.first].into_iter().chain(self.others.iter().map(|(network, _)| network))
    }

    pub(super) fn get(&self, id: SubnetId) -> &Network {
        self.all().nth(id.0).unwrap_or(&self.first)
    }

    pub(super) fn containing(&self, address: IpAddr) -> Option<SubnetId> {
        self.all().position(|network| network.contains(address)).map(SubnetId)
    }

    /// The subnet of `address`, if packets from `from` get there.
    pub(super) fn route(&self, from: SubnetId, address: IpAddr) -> Option<SubnetId> {
        let is_routed = |id: SubnetId| {
            id.0.checked_sub(1).and_then(|n| self.others.get(n)).is_none_or(|(_, routed)| *routed)
        };
        self.containing(address).filter(|to| *to == from || (is_routed(from) && is_routed(*to)))
    }
}
