//! The gateway's datagram services: ARP, neighbour discovery, DHCP, DNS and SNTP.
//!
//! Each is a pure function from a request to a reply. None shares code with the machines' own clients, so a misread
//! specification cannot pass on both sides.

mod arp;
mod dhcp;
mod dns;
pub(crate) mod ndp;
mod sntp;

use std::net::{IpAddr, Ipv4Addr};
use std::time::SystemTime;

use etherparse::{NetSlice, PacketBuilder, SlicedPacket, TransportSlice};

use crate::{Mac, Network};

const DNS: u16 = 53;
pub(crate) const DHCP_SERVER: u16 = 67;
const DHCP_CLIENT: u16 = 68;
const NTP: u16 = 123;

/// What to do with a frame that reached the gateway.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Send this frame back.
    Reply(Vec<u8>),
    /// Pass the frame to the TCP/IP stack.
    Stack,
    Ignore,
}

/// A datagram to send back.
struct Reply {
    payload: Vec<u8>,
    mac: Mac,
    address: IpAddr,
    port: u16,
}

/// Where a datagram came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Client {
    pub(crate) mac: Mac,
    /// Unspecified before DHCP has assigned one.
    address: IpAddr,
    port: u16,
}

/// A datagram to the gateway, or to all.
#[derive(Debug)]
pub(crate) struct Datagram {
    pub(crate) client: Client,
    pub(crate) port: u16,
    pub(crate) payload: Vec<u8>,
}

pub(crate) fn datagram(frame: &[u8], network: &Network) -> Option<Datagram> {
    let packet = SlicedPacket::from_ethernet(frame).ok()?;
    let ((from, to), TransportSlice::Udp(udp)) = (ends(&packet.net?)?, packet.transport?) else {
        return None;
    };
    if !network.is_gateway(to) && to != Ipv4Addr::BROADCAST {
        return None;
    }
    let mac = Mac(frame.get(6..12)?.try_into().ok()?);
    let client = Client { mac, address: from, port: udp.source_port() };
    Some(Datagram { client, port: udp.destination_port(), payload: udp.payload().to_vec() })
}

/// The frame with a datagram from a port of the gateway to a client.
pub(crate) fn reply(client: Client, port: u16, payload: &[u8], network: &Network) -> Option<Vec<u8>> {
    let (mac, address) = match client.address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Mac::BROADCAST, Ipv4Addr::BROADCAST.into()),
        address => (client.mac, address),
    };
    wrap(&Reply { payload: payload.to_vec(), mac, address, port: client.port }, network, port)
}

/// The IP and MAC address of the sender of an ARP or NDP frame.
pub(crate) fn announced(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    match SlicedPacket::from_ethernet(frame).ok()?.net? {
        NetSlice::Arp(packet) => arp::sender(&packet),
        _ => ndp::sender(frame),
    }
}

/// Decides about a frame that was sent to the gateway or to the broadcast address.
pub(crate) fn consider(frame: &[u8], network: &Network, now: SystemTime) -> Verdict {
    let Ok(packet) = SlicedPacket::from_ethernet(frame) else { return Verdict::Ignore };
    if let Some(NetSlice::Arp(packet)) = &packet.net {
        return arp::answer(packet, network).map_or(Verdict::Ignore, Verdict::Reply);
    }
    if let Some(reply) = ndp::answer(frame, network) {
        return Verdict::Reply(reply);
    }
    let Some((from, to)) = packet.net.as_ref().and_then(ends) else { return Verdict::Ignore };
    let Some(TransportSlice::Udp(udp)) = &packet.transport else {
        return if network.is_gateway(to) { Verdict::Stack } else { Verdict::Ignore };
    };
    let source = frame.get(6..12).and_then(|mac| mac.try_into().ok()).map_or(Mac::BROADCAST, Mac);
    let back = |payload| Reply { payload, mac: source, address: from, port: udp.source_port() };

    let reply = match udp.destination_port() {
        DHCP_SERVER => dhcp::answer(udp.payload(), network).map(|answer| Reply {
            payload: answer.payload,
            // The client has no address yet: only the limited broadcast is certain to reach it.
            mac: if answer.broadcast { Mac::BROADCAST } else { source },
            address: Ipv4Addr::BROADCAST.into(),
            port: DHCP_CLIENT,
        }),
        DNS if network.is_gateway(to) => dns::answer(udp.payload(), network).map(back),
        NTP if network.is_gateway(to) => sntp::answer(udp.payload(), now).map(back),
        _ if network.is_gateway(to) => return Verdict::Stack,
        _ => return Verdict::Ignore,
    };
    match reply.and_then(|reply| wrap(&reply, network, udp.destination_port())) {
        Some(frame) => Verdict::Reply(frame),
        None => Verdict::Ignore,
    }
}

fn wrap(reply: &Reply, network: &Network, port: u16) -> Option<Vec<u8>> {
    let builder = PacketBuilder::ethernet2(Network::GATEWAY_MAC.0, reply.mac.0);
    let builder = match reply.address {
        IpAddr::V4(to) => builder.ipv4(network.gateway_v4()?.addr().octets(), to.octets(), 64),
        IpAddr::V6(to) => builder.ipv6(network.gateway_v6()?.addr().octets(), to.octets(), 64),
    }
    .udp(port, reply.port);
    let mut frame = Vec::with_capacity(builder.size(reply.payload.len()));
    builder.write_to_vec(&mut frame, &reply.payload).ok()?;
    Some(frame)
}

/// Source and destination.
fn ends(packet: &NetSlice<'_>) -> Option<(IpAddr, IpAddr)> {
    match packet {
        NetSlice::Ipv4(ip) => Some((ip.header().source_addr().into(), ip.header().destination_addr().into())),
        NetSlice::Ipv6(ip) => Some((ip.header().source_addr().into(), ip.header().destination_addr().into())),
        NetSlice::Arp(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::tests::example;

    const W1: Mac = Mac([0x52, 0x54, 0, 0x4d, 0, 2]);

    fn datagram(to: IpAddr, port: u16, payload: &[u8]) -> Vec<u8> {
        let builder = PacketBuilder::ethernet2(W1.0, Network::GATEWAY_MAC.0)
            .ipv4([10, 77, 0, 21], to.to_string().parse::<Ipv4Addr>().unwrap().octets(), 64)
            .udp(40_000, port);
        let mut frame = Vec::new();
        builder.write_to_vec(&mut frame, payload).unwrap();
        frame
    }

    #[test]
    fn a_time_request_is_answered_to_its_source() {
        let mut request = [0; 48];
        request[0] = 0x23;
        let frame = datagram(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 1)), NTP, &request);
        let Verdict::Reply(reply) = consider(&frame, &example(), SystemTime::now()) else {
            panic!("no reply")
        };
        let packet = SlicedPacket::from_ethernet(&reply).unwrap();
        let Some(TransportSlice::Udp(udp)) = packet.transport else { panic!("no datagram") };
        assert_eq!((udp.source_port(), udp.destination_port()), (NTP, 40_000));
        assert_eq!(reply[..6], W1.0);
        assert_eq!(udp.payload().len(), 48);
    }

    #[test]
    fn services_answer_at_the_gateways_address_and_other_ports_go_to_the_stack() {
        let network = example();
        let elsewhere = datagram(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 9)), NTP, &[0x23; 48]);
        assert_eq!(consider(&elsewhere, &network, SystemTime::now()), Verdict::Ignore);
        let closed = datagram(network.gateway, 9, b"x");
        assert_eq!(consider(&closed, &network, SystemTime::now()), Verdict::Stack);
    }

    #[test]
    fn a_relayed_reply_reaches_a_client_with_and_without_an_address() {
        let network = example();
        let request = datagram(network.gateway, 69, b"read");
        let found = super::datagram(&request, &network).unwrap();
        assert_eq!((found.port, found.payload.as_slice()), (69, &b"read"[..]));
        let frame = reply(found.client, 69, b"data", &network).unwrap();
        let packet = SlicedPacket::from_ethernet(&frame).unwrap();
        let Some(TransportSlice::Udp(udp)) = packet.transport else { panic!("no datagram") };
        assert_eq!((frame[..6] == W1.0, udp.source_port(), udp.destination_port()), (true, 69, 40_000));
        let without = Client { address: Ipv4Addr::UNSPECIFIED.into(), ..found.client };
        assert_eq!(reply(without, 67, b"offer", &network).unwrap()[..6], Mac::BROADCAST.0);
        assert!(
            super::datagram(&datagram(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 9)), 69, b"read"), &network)
                .is_none()
        );
    }

    #[test]
    fn garbage_is_ignored() {
        for length in 0..64 {
            let frame = vec![0xff; length];
            assert_eq!(consider(&frame, &example(), SystemTime::now()), Verdict::Ignore);
        }
    }
}
