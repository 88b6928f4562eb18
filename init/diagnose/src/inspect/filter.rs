//! Decides which frames a capture keeps. Pure.

use std::net::IpAddr;

use node_api::inspect::{CaptureRequest, Protocol};

/// 802.1Q and 802.1ad.
const VLANS: [u16; 2] = [0x8100, 0x88a8];
const ARP: u16 = 0x0806;
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;

#[derive(Debug, Default, PartialEq, Eq)]
struct Fields {
    protocol: Option<Protocol>,
    hosts: Option<[IpAddr; 2]>,
    ports: Option<[u16; 2]>,
}

pub(super) fn keeps(request: &CaptureRequest, frame: &[u8]) -> bool {
    let Fields { protocol, hosts, ports } = frame.get(12..).and_then(fields).unwrap_or_default();
    let has_port = |port| ports.is_some_and(|ports| ports.contains(&port));
    // The capture itself travels there, and would feed on its own packets.
    let is_node_api = request.pod.is_none() && protocol == Some(Protocol::Tcp) && has_port(node_api::PORT);
    !is_node_api
        && request.protocol.is_none_or(|wanted| protocol == Some(wanted))
        && request.host.is_none_or(|host| hosts.is_some_and(|hosts| hosts.contains(&host)))
        && request.port.is_none_or(has_port)
}

/// `bytes` begin with the frame's type.
fn fields(mut bytes: &[u8]) -> Option<Fields> {
    while VLANS.contains(&word(bytes, 0)?) {
        bytes = bytes.get(4..)?;
    }
    let packet = bytes.get(2..)?;
    let (hosts, protocol, payload) = match word(bytes, 0)? {
        ARP => {
            return Some(Fields {
                protocol: Some(Protocol::Arp),
                hosts: hosts::<4>(packet, [14, 24]),
                ports: None,
            });
        }
        IPV4 => {
            // A later fragment has no ports.
            let is_first = word(packet, 6)? & 0x1fff == 0;
            let payload = packet.get(usize::from(packet.first()? & 0x0f) * 4..).filter(|_| is_first);
            (hosts::<4>(packet, [12, 16]), packet.get(9)?, payload)
        }
        IPV6 => (hosts::<16>(packet, [8, 24]), packet.get(6)?, packet.get(40..)),
        _ => return None,
    };
    let protocol = match protocol {
        1 | 58 => Some(Protocol::Icmp),
        6 => Some(Protocol::Tcp),
        17 => Some(Protocol::Udp),
        112 => Some(Protocol::Vrrp),
        _ => None,
    };
    let payload = payload.filter(|_| matches!(protocol, Some(Protocol::Tcp | Protocol::Udp)));
    Some(Fields { protocol, hosts, ports: payload.and_then(|it| Some([word(it, 0)?, word(it, 2)?])) })
}

fn word(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn hosts<const BYTES: usize>(packet: &[u8], [source, target]: [usize; 2]) -> Option<[IpAddr; 2]>
where
    IpAddr: From<[u8; BYTES]>,
{
    let host = |at: usize| Some(IpAddr::from(*packet.get(at..)?.first_chunk::<BYTES>()?));
    Some([host(source)?, host(target)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// TCP from 10.0.0.1:40000 to 10.0.0.2, with two VLAN tags.
    fn segment(port: u16) -> Vec<u8> {
        let ip = [0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, 6, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2];
        [
            &[0; 12][..],
            &[0x88, 0xa8, 0, 5, 0x81, 0, 0, 7, 8, 0],
            &ip,
            &40000_u16.to_be_bytes(),
            &port.to_be_bytes(),
        ]
        .concat()
    }

    #[test]
    fn all_given_fields_must_match() {
        let (host, port, protocol) = (Some([10, 0, 0, 2].into()), Some(443), Some(Protocol::Tcp));
        let request = CaptureRequest { host, port, protocol, ..CaptureRequest::default() };
        let frame = segment(443);
        assert!(keeps(&request, &frame));
        assert!(!keeps(&request, &segment(80)));
        assert!(!keeps(&CaptureRequest { host: Some([10, 0, 0, 3].into()), ..request.clone() }, &frame));
        assert!(!keeps(&CaptureRequest { protocol: Some(Protocol::Udp), ..request.clone() }, &frame));
        assert!((0..frame.len()).all(|length| !keeps(&request, &frame[..length])));
    }

    #[test]
    fn without_a_filter_only_the_node_api_is_left_out() {
        let request = CaptureRequest::default();
        assert!(keeps(&request, &segment(443)) && keeps(&request, b"runt"));
        assert!(!keeps(&request, &segment(node_api::PORT)));
    }
}
