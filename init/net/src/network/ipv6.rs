//! Router advertisements, which the kernel evaluates, and the IPv6 address of a pool's member.

use std::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::time::Duration;
use std::{fs, io};

use ipnet::IpNet;
use machine_config::PlainConfig;
use machine_config::families::{Family, slaac_address};
use machine_config::pool::Pool;
use tokio::time::sleep;

use super::apply::Links;
use super::dhcpv6::Dhcpv6;
use super::nic::Nic;
use crate::links;

const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);
const SOLICITATION: [u8; 8] = [133, 0, 0, 0, 0, 0, 0, 0];
const POLL: Duration = Duration::from_millis(100);
/// Three solicitations, 4 s apart (RFC 4861). The link or the firewall may not be ready for the first answer.
const POLLS_PER_SOLICITATION: u32 = 40;
const POLLS: u32 = 3 * POLLS_PER_SOLICITATION;

/// Only a machine without a configured gateway trusts advertisements, and only on this interface.
pub(super) fn follow_routers(nic: &Nic, config: &PlainConfig) -> Result<(), String> {
    let follows = config.network.ipv6.is_some_and(|settings| settings.gateway.is_none());
    let set = |name: &str, value: &str| {
        let path = format!("/proc/sys/net/ipv6/conf/{}/{name}", nic.name);
        fs::write(&path, value).map_err(|error| format!("writing {path}: {error}"))
    };
    set("autoconf", if config.header.pool.is_some() { "1" } else { "0" })?;
    // With 1, a machine that forwards packets would ignore them.
    set("accept_ra", if follows { "2" } else { "0" })?;
    if follows && links::gateway(Family::V6).is_none() {
        // This fails on a link that is not ready yet. The kernel asks by itself when it is.
        let _ = solicit(nic);
    }
    Ok(())
}

fn solicit(nic: &Nic) -> io::Result<()> {
    let socket = node_sys::icmp::open_v6()?;
    node_sys::icmp::set_hop_limit(&socket, u8::MAX)?;
    socket.send_to(&SOLICITATION, SocketAddrV6::new(ALL_ROUTERS, 0, 0, nic.index)).map(drop)
}

pub(super) fn is_by_slaac(address: IpAddr, nic: &Nic) -> bool {
    matches!(address, IpAddr::V6(address) if address == slaac_address(address, nic.mac.0))
}

/// One attempt. SLAAC comes first, so that a network with both gives the same address at each boot.
pub(super) async fn find_address(links: &Links, nic: &Nic, pool: &Pool) -> Result<IpAddr, String> {
    let fits_slaac = pool.subnets.iter().any(|subnet| subnet.addr().is_ipv6() && subnet.prefix_len() <= 64);
    for poll in 0..if fits_slaac { POLLS } else { 0 } {
        let present = links.addresses(nic.index).await.map_err(|error| error.to_string())?;
        if let Some(own) =
            present.iter().map(IpNet::addr).find(|it| is_by_slaac(*it, nic) && pool.has_address(*it))
        {
            return Ok(own);
        }
        if poll.is_multiple_of(POLLS_PER_SOLICITATION) {
            // A link that stays down gets its error from DHCPv6 below.
            let _ = solicit(nic);
        }
        sleep(POLL).await;
    }
    match Dhcpv6::on(nic).lease(None).await.map(|lease| lease.address.into()) {
        Ok(given) if pool.has_address(given) => Ok(given),
        Ok(given) => Err(format!("DHCPv6 assigned {given}, which is outside the pool's `subnet`")),
        Err(error) => Err(format!("no router on {} advertises the pool's /64; DHCPv6: {error}", nic.name)),
    }
}
