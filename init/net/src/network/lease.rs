//! A DHCP lease as the server sent it. `plan` checks its values.

use std::net::Ipv4Addr;
use std::time::Duration;

use super::plan::Route;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    pub address: Ipv4Addr,
    pub server: Ipv4Addr,
    pub lifetime: Duration,
    pub renew_after: Option<Duration>,
    pub rebind_after: Option<Duration>,
    /// 0.0.0.0 if the server sent none.
    pub mask: Ipv4Addr,
    pub gateways: Vec<Ipv4Addr>,
    /// Classless routes (option 121). They replace the gateways.
    pub routes: Option<Vec<Route>>,
    pub resolvers: Vec<Ipv4Addr>,
    pub time_servers: Vec<Ipv4Addr>,
    pub mtu: Option<u16>,
}
