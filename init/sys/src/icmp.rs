//! Raw sockets for ICMP.

use std::io;
use std::net::UdpSocket;

use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

/// Opens an ICMP socket that never fragments packets. Received messages begin with the IP header.
/// The type only lends its methods.
pub fn open() -> io::Result<UdpSocket> {
    let socket =
        socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::ICMP))?;
    sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
    Ok(socket.into())
}

/// The same for ICMPv6. Received messages have no IP header, and the kernel computes checksums.
pub fn open_v6() -> io::Result<UdpSocket> {
    let socket =
        socket_with(AddressFamily::INET6, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::ICMPV6))?;
    sockopt::set_ipv6_mtu_discover(&socket, Ipv6PathMtuDiscovery::PROBE)?;
    Ok(socket.into())
}

pub fn set_hop_limit(socket: &UdpSocket, hops: u8) -> io::Result<()> {
    sockopt::set_ipv6_unicast_hops(socket, Some(hops))?;
    Ok(sockopt::set_ipv6_multicast_hops(socket, hops.into())?)
}
