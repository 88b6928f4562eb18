//! Configures links, addresses and routes by netlink. Other addresses, such as virtual IPs, are kept.

use std::net::Ipv4Addr;

use futures_util::TryStreamExt;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::route::{RouteMessage, RouteScope};
use rtnetlink::{Handle, LinkMessageBuilder, LinkUnspec, RouteMessageBuilder};

use super::plan::{DEFAULT_ROUTE, Plan, Route};

/// The kernel always gives it this index.
const LOOPBACK: u32 = 1;

#[derive(Debug, thiserror::Error)]
#[error("{doing}: {source}")]
pub struct LinkError {
    pub(super) doing: String,
    pub(super) source: rtnetlink::Error,
}

#[derive(Debug)]
pub(crate) struct Applied {
    /// The address was missing.
    pub missing: bool,
    /// Routes or an MTU.
    pub refused: Vec<LinkError>,
}

#[derive(Debug)]
pub(crate) struct Links {
    pub(super) handle: Handle,
}

impl Links {
    /// Must be called inside a tokio runtime.
    pub(crate) fn open() -> std::io::Result<Self> {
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
    pub(crate) async fn apply(&self, index: u32, plan: &Plan) -> Result<Applied, LinkError> {
        self.up(index).await?;
        let missing = self.find(index, plan).await?.is_none();
        if missing {
            let address = plan.address;
            let add = self.handle.address().add(index, address.addr().into(), address.prefix_len()).replace();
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
        self.handle
            .route()
            .add(route_message(index, plan, route))
            .replace()
            .execute()
            .await
            .map_err(|source| LinkError { doing: format!("adding the route {route}"), source })
    }

    /// Removes the addresses and routes of `old` that `new` lacks. Both have the indexes of interfaces.
    pub(super) async fn withdraw(&self, old: &[(u32, Plan)], new: &[(u32, Plan)]) {
        for (index, plan) in old {
            let kept = new.iter().find(|(other, new)| other == index && new.address == plan.address);
            let Some((_, kept)) = kept else {
                if let Err(error) = self.remove(*index, plan).await {
                    tracing::warn!(%error, "an old address stays until the next boot");
                }
                continue;
            };
            for route in plan.routes.iter().filter(|route| !kept.routes.contains(route)) {
                // The kernel may have refused the route in the first place.
                let _ = self.handle.route().del(route_message(*index, plan, *route)).execute().await;
            }
        }
    }

    /// Removes an address. The kernel then removes its routes.
    pub(crate) async fn remove(&self, index: u32, plan: &Plan) -> Result<(), LinkError> {
        let Some(found) = self.find(index, plan).await? else { return Ok(()) };
        let doing = || format!("removing address {}", plan.address);
        let removal = self.handle.address().del(found).execute().await;
        removal.map_err(|source| LinkError { doing: doing(), source })
    }

    async fn find(&self, index: u32, plan: &Plan) -> Result<Option<AddressMessage>, LinkError> {
        let mut addresses = self.handle.address().get().set_link_index_filter(index).execute();
        let doing = || format!("listing the addresses of interface {index}");
        while let Some(found) =
            addresses.try_next().await.map_err(|source| LinkError { doing: doing(), source })?
        {
            if is(&found, plan) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

fn is(found: &AddressMessage, plan: &Plan) -> bool {
    found.header.family == AddressFamily::Inet
        && found.header.prefix_len == plan.address.prefix_len()
        && found
            .attributes
            .iter()
            .any(|attribute| *attribute == AddressAttribute::Local(plan.address.addr().into()))
}

fn route_message(index: u32, plan: &Plan, route: Route) -> RouteMessage {
    let mut message =
        RouteMessageBuilder::<Ipv4Addr>::new().output_interface(index).pref_source(plan.address.addr());
    if route.to != DEFAULT_ROUTE {
        message = message.destination_prefix(route.to.network(), route.to.prefix_len());
    }
    message = match route.via {
        // Some DHCP servers give a gateway outside the subnet.
        Some(via) if !plan.address.contains(&via) => message.gateway(via).onlink(),
        Some(via) => message.gateway(via),
        None => message.scope(RouteScope::Link),
    };
    message.build()
}
