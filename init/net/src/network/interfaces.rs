//! Creates and removes bonds and VLANs by netlink. Each step can be repeated without an interruption of traffic.

use std::fs;
use std::path::Path;

use machine_config::link::{Bond, DEFAULT_MTU};
use rtnetlink::packet_route::link::{BondLacpRate, BondMode, BondXmitHashPolicy, LinkMessage};
use rtnetlink::{LinkBond, LinkUnspec, LinkVlan};

use super::apply::{LinkError, Links};
use super::layout::Step;
use super::nic::Nic;
use super::{NET_CLASS, observe};

/// How often a bond checks the carriers of its NICs.
const MONITOR_MS: u32 = 100;
/// A switch that starts has a carrier before it forwards frames. The kernel does not wait if no other NIC works.
const UP_DELAY_MS: u32 = 2000;
/// ARP announcements after a failover, because switches may lose the first one.
const ANNOUNCEMENTS: u8 = 3;

pub fn find(name: &str) -> Option<Nic> {
    observe::nic(&Path::new(NET_CLASS).join(name))
}

impl Links {
    /// Undoes the steps of `old` that `new` lacks.
    pub async fn undo(&self, old: &[Step], new: &[Step]) {
        for step in old.iter().rev().filter(|step| !new.contains(step)) {
            if let Err(error) = self.undo_step(step).await {
                tracing::warn!(%error, "an old setting stays until the next boot");
            }
        }
    }

    /// Returns the errors of the kernel.
    pub async fn arrange(&self, steps: &[Step]) -> Vec<LinkError> {
        let mut refused = Vec::new();
        for step in steps {
            refused.extend(self.step(step).await.err());
        }
        refused
    }

    async fn step(&self, step: &Step) -> Result<(), LinkError> {
        match step {
            Step::Up { name } => self.raise(name).await,
            Step::Bond { name, mode } => self.create(name, bond(name, *mode)).await,
            Step::Vlan { name, parent, id } => {
                // The parent's own step has reported its error.
                let Some(parent) = find(parent) else { return Ok(()) };
                self.create(name, LinkVlan::new(name, parent.index, *id).build()).await
            }
            Step::Member { name, bond } => {
                let master = fs::read_link(Path::new(NET_CLASS).join(name).join("master"));
                let is_member = master.is_ok_and(|master| master.ends_with(bond));
                let Some(master) = find(bond).filter(|_| !is_member) else { return Ok(()) };
                let doing = || format!("adding {name} to {bond}");
                // A bond refuses NICs that are up.
                self.set(LinkUnspec::new_with_name(name).down(), doing).await?;
                self.set(LinkUnspec::new_with_name(name).controller(master.index), doing).await
            }
            Step::Mtu { name, bytes } => self.mtu(name, *bytes).await,
        }
    }

    async fn undo_step(&self, step: &Step) -> Result<(), LinkError> {
        match step {
            Step::Up { .. } => Ok(()),
            Step::Bond { name, .. } | Step::Vlan { name, .. } => {
                let Some(found) = find(name) else { return Ok(()) };
                let removal = self.handle.link().del(found.index).execute().await;
                removal.map_err(|source| LinkError { doing: format!("removing {name}"), source })
            }
            Step::Member { name, bond } => {
                let doing = || format!("removing {name} from {bond}");
                self.set(LinkUnspec::new_with_name(name).nocontroller(), doing).await
            }
            Step::Mtu { name, .. } => self.mtu(name, DEFAULT_MTU).await,
        }
    }

    async fn create(&self, name: &str, link: LinkMessage) -> Result<(), LinkError> {
        if find(name).is_none() {
            let creation = self.handle.link().add(link).execute().await;
            creation.map_err(|source| LinkError { doing: format!("creating {name}"), source })?;
        }
        self.raise(name).await
    }

    async fn raise(&self, name: &str) -> Result<(), LinkError> {
        self.set(LinkUnspec::new_with_name(name).up(), || format!("bringing {name} up")).await
    }

    async fn mtu(&self, name: &str, bytes: u32) -> Result<(), LinkError> {
        self.set(LinkUnspec::new_with_name(name).mtu(bytes), || {
            format!("setting the MTU of {name} to {bytes}")
        })
        .await
    }
}

fn bond(name: &str, mode: Bond) -> LinkMessage {
    let bond = LinkBond::new(name).miimon(MONITOR_MS);
    match mode {
        // By ports, too: all traffic of pods between two machines has the same two addresses.
        Bond::Lacp => bond
            .mode(BondMode::Ieee8023Ad)
            .ad_lacp_rate(BondLacpRate::Fast)
            .xmit_hash_policy(BondXmitHashPolicy::Layer34),
        Bond::ActiveBackup | Bond::None => {
            bond.mode(BondMode::ActiveBackup).updelay(UP_DELAY_MS).num_peer_notif(ANNOUNCEMENTS)
        }
    }
    .build()
}
