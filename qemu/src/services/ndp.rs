//! Neighbour discovery (RFC 4861). The gateway advertises itself as a router only to machines that ask.

use std::net::{IpAddr, Ipv6Addr};

use etherparse::{NetSlice, PacketBuilder, SlicedPacket, TransportSlice};

use crate::{Mac, Network};

const ROUTER_SOLICITATION: u8 = 133;
const ROUTER_ADVERTISEMENT: u8 = 134;
const NEIGHBOUR_SOLICITATION: u8 = 135;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// Type and length of options.
const SOURCE_MAC: [u8; 2] = [1, 1];
const TARGET_MAC: [u8; 2] = [2, 1];
const PREFIX: [u8; 2] = [3, 4];
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

struct Message {
    kind: u8,
    from: (Ipv6Addr, Mac),
    target: Option<Ipv6Addr>,
}

fn parse(frame: &[u8]) -> Option<Message> {
    let packet = SlicedPacket::from_ethernet(frame).ok()?;
    let (NetSlice::Ipv6(ip), TransportSlice::Icmpv6(icmp)) = (packet.net?, packet.transport?) else {
        return None;
    };
    let from = (ip.header().source_addr(), Mac(*frame.get(6..)?.first_chunk()?));
    let target = icmp.payload().first_chunk::<16>().copied().map(Ipv6Addr::from);
    (ip.header().hop_limit() == u8::MAX && !from.0.is_unspecified()).then_some(Message {
        kind: icmp.type_u8(),
        from,
        target,
    })
}

pub(super) fn sender(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    let Message { kind, from: (source, mac), target } = parse(frame)?;
    match kind {
        NEIGHBOUR_SOLICITATION => Some((source.into(), mac)),
        NEIGHBOUR_ADVERTISEMENT => Some((target?.into(), mac)),
        _ => None,
    }
}

pub(crate) fn asks_for_router(frame: &[u8]) -> bool {
    parse(frame).is_some_and(|message| message.kind == ROUTER_SOLICITATION)
}

pub(super) fn answer(frame: &[u8], network: &Network) -> Option<Vec<u8>> {
    let (Message { kind, from, target }, gateway, mac) =
        (parse(frame)?, network.gateway_v6()?, Network::GATEWAY_MAC.0);
    match (kind, target) {
        (NEIGHBOUR_SOLICITATION, Some(target)) if [gateway.addr(), LINK_LOCAL].contains(&target) => {
            // The flags: router, solicited, override.
            build(
                target,
                from,
                NEIGHBOUR_ADVERTISEMENT,
                [0xe0, 0, 0, 0],
                &[&target.octets(), &TARGET_MAC, &mac],
            )
        }
        (ROUTER_SOLICITATION, _) => {
            // The prefix is on the link and for SLAAC. All lifetimes are the longest.
            let prefix = [
                &PREFIX[..],
                &[gateway.prefix_len(), 0xc0],
                &[0xff; 8],
                &[0; 4],
                &gateway.network().octets(),
            ]
            .concat();
            build(
                LINK_LOCAL,
                from,
                ROUTER_ADVERTISEMENT,
                [64, 0, 0xff, 0xff],
                &[&[0; 8], &SOURCE_MAC, &mac, &prefix],
            )
        }
        _ => None,
    }
}

/// Asks which NIC has an address.
pub(crate) fn solicitation(target: Ipv6Addr, network: &Network) -> Option<Vec<u8>> {
    let [.., a, b, c] = target.octets();
    let group = Ipv6Addr::from([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c]);
    let to = (group, Mac([0x33, 0x33, 0xff, a, b, c]));
    build(
        network.gateway_v6()?.addr(),
        to,
        NEIGHBOUR_SOLICITATION,
        [0; 4],
        &[&target.octets(), &SOURCE_MAC, &Network::GATEWAY_MAC.0],
    )
}

fn build(
    from: Ipv6Addr,
    (to, mac): (Ipv6Addr, Mac),
    kind: u8,
    header: [u8; 4],
    body: &[&[u8]],
) -> Option<Vec<u8>> {
    let mut frame = Vec::new();
    PacketBuilder::ethernet2(Network::GATEWAY_MAC.0, mac.0)
        .ipv6(from.octets(), to.octets(), u8::MAX)
        .icmpv6_raw(kind, 0, header)
        .write(&mut frame, &body.concat())
        .ok()?;
    Some(frame)
}
