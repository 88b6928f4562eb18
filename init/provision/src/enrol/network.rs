//! A temporary address by DHCP. The network agent later configures the NIC from the config.

use std::io;
use std::net::IpAddr;

use net::network::apply::{LinkError, Links};
use net::network::dhcp::{Dhcp, Event};
use net::network::lease::Lease;
use net::network::plan::{Plan, PlanError, temporary};

#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("opening a netlink socket: {0}")]
    Netlink(#[source] io::Error),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("DHCP on {nic}: {source}")]
    Dhcp { nic: String, source: io::Error },
    #[error(transparent)]
    Lease(#[from] PlanError),
}

/// A leased address.
pub(super) struct Address {
    dhcp: Dhcp,
    plan: Plan,
}

impl Address {
    pub(super) async fn set(links: &Links, dhcp: Dhcp, lease: &Lease) -> Result<Self, AddressError> {
        let plan = temporary(lease)?;
        apply(links, &dhcp, &plan).await?;
        tracing::info!(nic = dhcp.nic().name, address = %plan.address, "has a temporary address");
        Ok(Self { dhcp, plan })
    }

    pub(super) fn ip(&self) -> IpAddr {
        self.plan.address.addr()
    }

    pub(super) fn interface(&self) -> u32 {
        self.dhcp.nic().index
    }

    /// Extends the lease until an error occurs. May be interrupted.
    pub(super) async fn keep(&mut self, links: &Links) -> Result<(), AddressError> {
        loop {
            let event = self.dhcp.next().await;
            let event =
                event.map_err(|source| AddressError::Dhcp { nic: self.dhcp.nic().name.clone(), source })?;
            if let Event::Leased(lease) = event {
                let plan = temporary(&lease)?;
                if self.plan != plan {
                    links.remove(self.dhcp.nic().index, &self.plan).await?;
                    apply(links, &self.dhcp, &plan).await?;
                    self.plan = plan;
                }
            }
        }
    }

    /// Gives the address back: the machine keeps only the configured one, and a DHCP server can assign that one next.
    pub(super) async fn release(mut self, links: &Links) -> Result<(), LinkError> {
        if let Err(error) = self.dhcp.release().await {
            tracing::warn!(%error, "releasing the DHCP lease");
        }
        links.remove(self.dhcp.nic().index, &self.plan).await
    }
}

async fn apply(links: &Links, dhcp: &Dhcp, plan: &Plan) -> Result<(), LinkError> {
    let nic = dhcp.nic();
    for error in links.apply(nic.index, plan).await?.refused {
        tracing::warn!(nic = nic.name, %error, "part of the DHCP lease is not used");
    }
    Ok(())
}
