//! ARP (RFC 826): answers requests for the gateway's address, and reads where other addresses are.

use std::net::IpAddr;

use etherparse::{ArpEthIpv4Packet, ArpOperation, ArpPacketSlice, PacketBuilder};

use crate::{Mac, Network};

/// The sender of an ARP packet: its address and its NIC.
pub(super) fn sender(packet: &ArpPacketSlice<'_>) -> Option<(IpAddr, Mac)> {
    let packet = packet.to_packet().try_eth_ipv4().ok()?;
    Some((packet.sender_ipv4_addr().into(), Mac(packet.sender_mac)))
}

/// The frame that answers a request for the gateway's address.
pub(super) fn answer(packet: &ArpPacketSlice<'_>, network: &Network) -> Option<Vec<u8>> {
    let request = packet.to_packet().try_eth_ipv4().ok()?;
    if request.operation != ArpOperation::REQUEST || request.target_ipv4_addr() != network.gateway {
        return None;
    }
    let reply = ArpEthIpv4Packet {
        operation: ArpOperation::REPLY,
        sender_mac: Network::GATEWAY_MAC.0,
        sender_ipv4: request.target_ipv4,
        target_mac: request.sender_mac,
        target_ipv4: request.sender_ipv4,
    };
    let mut frame = Vec::new();
    PacketBuilder::ethernet2(Network::GATEWAY_MAC.0, request.sender_mac)
        .arp(reply.into())
        .write_to_vec(&mut frame)
        .ok()?;
    Some(frame)
}
