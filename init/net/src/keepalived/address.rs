//! Finds and removes an address of this machine by netlink.

use std::net::IpAddr;

use futures_util::TryStreamExt;
use rtnetlink::Handle;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::LinkAttribute;

#[derive(Debug, thiserror::Error)]
#[error("{doing} address {address}: {source}")]
pub struct AddressError {
    doing: &'static str,
    address: IpAddr,
    source: rtnetlink::Error,
}

async fn find(netlink: &Handle, address: IpAddr) -> Result<Option<AddressMessage>, AddressError> {
    let failed = |source| AddressError { doing: "looking for", address, source };
    let mut addresses = netlink.address().get().execute();
    while let Some(found) = addresses.try_next().await.map_err(failed)? {
        if found.attributes.contains(&AddressAttribute::Address(address)) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The name of the interface that has `address`.
pub(super) async fn interface(netlink: &Handle, address: IpAddr) -> Result<Option<String>, AddressError> {
    let Some(found) = find(netlink, address).await? else { return Ok(None) };
    let link = netlink.link().get().match_index(found.header.index).execute().try_next().await;
    let found =
        link.map_err(|source| AddressError { doing: "looking for the interface with", address, source })?;
    Ok(found.and_then(|found| {
        found.attributes.into_iter().find_map(|attribute| match attribute {
            LinkAttribute::IfName(name) => Some(name),
            _ => None,
        })
    }))
}

/// Returns whether the machine had the address.
pub(super) async fn remove(netlink: &Handle, address: IpAddr) -> Result<bool, AddressError> {
    let Some(found) = find(netlink, address).await? else { return Ok(false) };
    let removal = netlink.address().del(found).execute().await;
    removal.map(|()| true).map_err(|source| AddressError { doing: "removing", address, source })
}
