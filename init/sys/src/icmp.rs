//! Raw sockets for ICMP.

use std::io;
use std::net::UdpSocket;

use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

/// Opens an ICMP socket that never fragments packets. Received messages begin with the IP header.
/// The type only lends its methods.
pub fn open() -> io::Result<UdpSocket> {
    let socket =
        socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::ICMP))?;
    set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
    Ok(socket.into())
}
