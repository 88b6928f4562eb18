//! Configures links, addresses and routes by netlink. Other addresses, such as virtual IPs, are kept.

use std::net::IpAddr;

use futures_util::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use rtnetlink::packet_route::route::{RouteMessage, RouteScope};
use rtnetlink::{Handle, LinkMessageBuilder, LinkUnspec, RouteMessageBuilder};

use super::plan::{Plan, Route};

/// The kernel always gives it this index.
const LOOPBACK: u32 = 1;

#[derive(Debug, thiserror::Error)]
#[error("{doing}: {source}")]
pub struct LinkError {
    pub(super) doing: String,
    pub(super) source: rtnetlink::Error,
}

#[derive(Debug)]
pub struct Applied {
    /// The address was missing.
    pub missing: bool,
    /// Routes or an MTU.
    pub refused: Vec<LinkError>,
}

#[derive(Debug)]
pub struct Links {
    pub(super) handle: Handle,
}

impl Links {
    /// Must be called inside a tokio runtime.
    pub fn open() -> std::io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        tokio::spawn(connection);
        Ok(Self { handle })
    }

    pub(super) async fn loopback(&self) -> Result<(), LinkError> {
        self.up(LOOPBACK).await
    }

    pub(crate) async fn up(&self, index: u32) -> Result<(), LinkError> {
        let link = LinkMessageBuilder::<LinkUnspec>::default().index(index).up();
        self.set(link, || format!("bringing interface {index} up")).await
    }

    pub(super) async fn set(
        &self,
        link: LinkMessageBuilder<LinkUnspec>,
        doing: impl FnOnce() -> String,
    ) -> Result<(), LinkError> {
        let outcome = self.handle.link().set(link.build()).execute().await;
        outcome.map_err(|source| LinkError { doing: doing(), source })
    }

    /// Sets the address first. What the kernel refuses besides is left out and returned.
    pub async fn apply(&self, index: u32, plan: &Plan) -> Result<Applied, LinkError> {
        self.up(index).await?;
        let missing = self.find(index, plan).await?.is_none();
        if missing {
            let address = plan.address;
            let mut add = self.handle.address().add(index, address.addr(), address.prefix_len()).replace();
            if address.addr().is_ipv6() {
                // Services could not bind to the address while the kernel looks for a duplicate.
                add.message_mut().header.flags |= AddressHeaderFlags::Nodad;
            }
            add.execute()
                .await
                .map_err(|source| LinkError { doing: format!("adding address {address}"), source })?;
        }
        let mut refused = Vec::new();
        if let Some(mtu) = plan.mtu {
            let link = LinkMessageBuilder::<LinkUnspec>::default().index(index).mtu(mtu);
            refused.extend(self.set(link, || format!("setting the MTU {mtu}")).await.err());
        }
        // Gateways may be behind routes on the link.
        let (on_link, others): (Vec<Route>, Vec<Route>) =
            plan.routes.iter().partition(|route| route.via.is_none());
        for route in on_link.into_iter().chain(others) {
            refused.extend(self.route(index, plan, route).await.err());
        }
        Ok(Applied { missing, refused })
    }

    async fn route(&self, index: u32, plan: &Plan, route: Route) -> Result<(), LinkError> {
        let failed = |source| LinkError { doing: format!("adding the route {route}"), source };
        let message =
            route_message(index, plan, route).ok_or_else(|| failed(rtnetlink::Error::RequestFailed))?;
        self.handle.route().add(message).replace().execute().await.map_err(failed)
    }

    /// Removes the addresses and routes of `old` that `new` lacks. Both have the indexes of interfaces.
    pub(super) async fn withdraw(&self, old: &[(u32, Plan)], new: &[(u32, Plan)]) {
        for (index, plan) in old {
            let kept = new.iter().find(|(other, new)| other == index && new.address == plan.address);
            // IPv6 routes outlive their address.
            for route in
                plan.routes.iter().filter(|route| kept.is_none_or(|(_, kept)| !kept.routes.contains(route)))
            {
                if let Some(message) = route_message(*index, plan, *route) {
                    // The kernel may have refused the route in the first place.
                    let _ = self.handle.route().del(message).execute().await;
                }
            }
            if kept.is_none()
                && let Err(error) = self.remove(*index, plan).await
            {
                tracing::warn!(%error, "an old address stays until the next boot");
            }
        }
    }

    /// Removes an address. The kernel then removes its IPv4 routes.
    pub async fn remove(&self, index: u32, plan: &Plan) -> Result<(), LinkError> {
        let Some(found) = self.find(index, plan).await? else { return Ok(()) };
        let doing = || format!("removing address {}", plan.address);
        let removal = self.handle.address().del(found).execute().await;
        removal.map_err(|source| LinkError { doing: doing(), source })
    }

    async fn find(&self, index: u32, plan: &Plan) -> Result<Option<AddressMessage>, LinkError> {
        Ok(self.list(index).await?.into_iter().find(|found| address_of(found) == Some(plan.address)))
    }

    pub(super) async fn addresses(&self, index: u32) -> Result<Vec<IpNet>, LinkError> {
        Ok(self.list(index).await?.iter().filter_map(address_of).collect())
    }

    async fn list(&self, index: u32) -> Result<Vec<AddressMessage>, LinkError> {
        let addresses = self.handle.address().get().set_link_index_filter(index).execute();
        let doing = format!("listing the addresses of interface {index}");
        addresses.try_collect().await.map_err(|source| LinkError { doing, source })
    }
}

fn address_of(found: &AddressMessage) -> Option<IpNet> {
    found.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Address(address) => IpNet::new(*address, found.header.prefix_len).ok(),
        _ => None,
    })
}

/// None if the route mixes IPv4 and IPv6.
fn route_message(index: u32, plan: &Plan, route: Route) -> Option<RouteMessage> {
    let mut message =
        RouteMessageBuilder::<IpAddr>::new().output_interface(index).pref_source(plan.address.addr()).ok()?;
    if route.to.prefix_len() > 0 {
        message = message.destination_prefix(route.to.network(), route.to.prefix_len()).ok()?;
    }
    message = match route.via {
        // Some DHCP servers give a gateway outside the subnet.
        Some(via) if via.is_ipv4() && !plan.address.contains(&via) => message.gateway(via).ok()?.onlink(),
        Some(via) => message.gateway(via).ok()?,
        None => message.scope(RouteScope::Link),
    };
    Some(message.build())
}
