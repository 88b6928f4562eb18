//! DHCP messages (RFC 2131 and 2132): writes requests and parses replies.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;

use crate::network::lease::Lease;
use crate::network::plan::Route;

pub(super) const SERVER_PORT: u16 = 67;
pub(super) const CLIENT_PORT: u16 = 68;

const ETHERNET: u8 = 1;
const COOKIE: [u8; 4] = [99, 130, 83, 99];
/// Relays and servers may drop messages that are shorter than those of BOOTP.
const LENGTH_MIN: usize = 300;
/// Announced to servers, which otherwise leave out options beyond 548 bytes.
const LENGTH_MAX: u16 = 1472;
const ETHERNET_HEADER: usize = 14;
const IP_HEADER: usize = 20;
const UDP_HEADER: usize = 8;

mod option {
    pub(super) const MASK: u8 = 1;
    pub(super) const GATEWAYS: u8 = 3;
    pub(super) const RESOLVERS: u8 = 6;
    pub(super) const HOST_NAME: u8 = 12;
    pub(super) const MTU: u8 = 26;
    pub(super) const TIME_SERVERS: u8 = 42;
    pub(super) const WANTED_ADDRESS: u8 = 50;
    pub(super) const LIFETIME: u8 = 51;
    pub(super) const OVERLOAD: u8 = 52;
    pub(super) const KIND: u8 = 53;
    pub(super) const SERVER: u8 = 54;
    pub(super) const WANTED_OPTIONS: u8 = 55;
    pub(super) const LENGTH_MAX: u8 = 57;
    pub(super) const RENEW: u8 = 58;
    pub(super) const REBIND: u8 = 59;
    pub(super) const CLIENT: u8 = 61;
    pub(super) const ROUTES: u8 = 121;
    /// Routes of old Microsoft servers.
    pub(super) const ROUTES_MICROSOFT: u8 = 249;
}

/// Routes come first, as RFC 3442 demands.
const WANTED_OPTIONS: [u8; 9] = [
    option::ROUTES,
    option::ROUTES_MICROSOFT,
    option::MASK,
    option::GATEWAYS,
    option::RESOLVERS,
    option::MTU,
    option::TIME_SERVERS,
    option::RENEW,
    option::REBIND,
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) mac: [u8; 6],
    pub(super) host_name: Option<String>,
}

/// A client's message with the fields that RFC 2131 allows for it (table 5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Discover {
        wanted: Option<Ipv4Addr>,
    },
    Select {
        address: Ipv4Addr,
        server: Ipv4Addr,
    },
    /// For renewing and rebinding.
    Extend {
        address: Ipv4Addr,
    },
    Release {
        address: Ipv4Addr,
        server: Ipv4Addr,
    },
}

impl Request {
    pub(super) fn encode(self, identity: &Identity, transaction: u32, seconds: u16) -> Vec<u8> {
        let (kind, used) = match self {
            Self::Discover { .. } => (1, Ipv4Addr::UNSPECIFIED),
            Self::Select { .. } => (3, Ipv4Addr::UNSPECIFIED),
            Self::Extend { address } => (3, address),
            Self::Release { address, .. } => (7, address),
        };
        let mut message = vec![1, ETHERNET, 6, 0];
        message.extend(transaction.to_be_bytes());
        message.extend(seconds.to_be_bytes());
        message.extend([0, 0]);
        message.extend(used.octets());
        // The addresses of others, the rest of the hardware address, and the names of a server and a file.
        message.extend([0; 12]);
        message.extend(identity.mac);
        message.extend([0; 10 + 64 + 128]);
        message.extend(COOKIE);

        let mut add = |code: u8, data: &[u8]| {
            let data = data.get(..255).unwrap_or(data);
            message.extend([code, u8::try_from(data.len()).unwrap_or(u8::MAX)]);
            message.extend(data);
        };
        add(option::KIND, &[kind]);
        // The same as iPXE's, so that a machine keeps its address when it has booted over the network.
        add(option::CLIENT, &[&[ETHERNET], &identity.mac[..]].concat());
        match self {
            Self::Discover { wanted: Some(address) } => add(option::WANTED_ADDRESS, &address.octets()),
            Self::Select { address, server } => {
                add(option::WANTED_ADDRESS, &address.octets());
                add(option::SERVER, &server.octets());
            }
            Self::Release { server, .. } => add(option::SERVER, &server.octets()),
            Self::Discover { wanted: None } | Self::Extend { .. } => {}
        }
        if !matches!(self, Self::Release { .. }) {
            if let Some(name) = &identity.host_name {
                add(option::HOST_NAME, name.as_bytes());
            }
            add(option::LENGTH_MAX, &LENGTH_MAX.to_be_bytes());
            add(option::WANTED_OPTIONS, &WANTED_OPTIONS);
        }
        message.push(255);
        message.resize(message.len().max(LENGTH_MIN), 0);
        message
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyKind {
    Offer,
    Ack,
    Nak,
}

/// A server's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    pub kind: ReplyKind,
    pub(super) transaction: u32,
    pub(super) mac: [u8; 6],
    /// All values are unverified.
    pub lease: Lease,
}

impl Reply {
    /// Returns `None` if this is not a server's message to a client.
    pub fn parse(message: &[u8]) -> Option<Self> {
        let (header, rest) = message.split_at_checked(236)?;
        if !header.starts_with(&[2, ETHERNET, 6]) {
            return None;
        }
        let options = options(rest.strip_prefix(&COOKIE)?, header);
        let data = |code: u8| options.get(&code).map(Vec::as_slice);
        let address = |code: u8| data(code).and_then(addresses).and_then(|list| list.first().copied());
        let list = |code: u8| data(code).and_then(addresses).unwrap_or_default();
        let seconds = |code: u8| {
            let seconds = u32::from_be_bytes(data(code)?.try_into().ok()?);
            Some(Duration::from_secs(seconds.into()))
        };
        let kind = match data(option::KIND)? {
            [2] => ReplyKind::Offer,
            [5] => ReplyKind::Ack,
            [6] => ReplyKind::Nak,
            _ => return None,
        };
        Some(Self {
            kind,
            transaction: u32::from_be_bytes(array(header, 4)?),
            mac: array(header, 28)?,
            lease: Lease {
                address: Ipv4Addr::from(array::<4>(header, 16)?),
                server: address(option::SERVER)?,
                lifetime: seconds(option::LIFETIME).unwrap_or_default(),
                renew_after: seconds(option::RENEW),
                rebind_after: seconds(option::REBIND),
                mask: address(option::MASK).unwrap_or(Ipv4Addr::UNSPECIFIED),
                gateways: list(option::GATEWAYS),
                routes: data(option::ROUTES).or_else(|| data(option::ROUTES_MICROSOFT)).and_then(routes),
                resolvers: list(option::RESOLVERS),
                time_servers: list(option::TIME_SERVERS),
                mtu: data(option::MTU).and_then(|data| Some(u16::from_be_bytes(data.try_into().ok()?))),
            },
        })
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Parts of an option that occurs several times belong together (RFC 3396). Options may continue in the header's fields
/// for names.
fn options(main: &[u8], header: &[u8]) -> BTreeMap<u8, Vec<u8>> {
    let mut found = BTreeMap::new();
    collect(main, &mut found);
    let overload = found.get(&option::OVERLOAD).and_then(|data| data.first()).copied().unwrap_or(0);
    for (bit, field) in [(1, 108..236), (2, 44..108)] {
        if overload & bit != 0 {
            collect(header.get(field).unwrap_or_default(), &mut found);
        }
    }
    found
}

/// Stops at the end, or at an option that is cut off.
fn collect(mut bytes: &[u8], found: &mut BTreeMap<u8, Vec<u8>>) {
    while let Some((code, rest)) = bytes.split_first() {
        match code {
            0 => bytes = rest,
            255 => return,
            code => {
                let Some((length, rest)) = rest.split_first() else { return };
                let Some((data, rest)) = rest.split_at_checked(usize::from(*length)) else { return };
                found.entry(*code).or_default().extend(data);
                bytes = rest;
            }
        }
    }
}

fn addresses(data: &[u8]) -> Option<Vec<Ipv4Addr>> {
    let (addresses, rest) = data.as_chunks::<4>();
    rest.is_empty().then(|| addresses.iter().map(|octets| Ipv4Addr::from(*octets)).collect())
}

/// Each route has a prefix length, only as many bytes of the destination as the prefix needs, and a router. Returns
/// `None` if they are malformed, so that the gateways are used instead.
fn routes(mut data: &[u8]) -> Option<Vec<Route>> {
    let mut routes = Vec::new();
    while let Some((prefix, rest)) = data.split_first() {
        let (destination, rest) = rest.split_at_checked(usize::from(prefix.div_ceil(8)))?;
        let (router, rest) = rest.split_first_chunk::<4>()?;
        let mut octets = [0; 4];
        octets.get_mut(..destination.len())?.copy_from_slice(destination);
        let to = Ipv4Net::new(octets.into(), *prefix).ok()?.trunc();
        // RFC 3442: 0.0.0.0 stands for a destination on the link.
        let via = Some(Ipv4Addr::from(*router)).filter(|router| !router.is_unspecified());
        routes.push(Route { to: to.into(), via: via.map(Into::into) });
        data = rest;
    }
    Some(routes)
}

/// An Ethernet frame that reaches servers from a machine without an address.
pub(super) fn broadcast(mac: [u8; 6], message: &[u8]) -> Vec<u8> {
    let length =
        |header: usize| u16::try_from(message.len().saturating_add(header)).unwrap_or(u16::MAX).to_be_bytes();
    let mut ip = Vec::from([0x45, 0xc0]);
    ip.extend(length(IP_HEADER + UDP_HEADER));
    // Not fragmented; UDP, with the checksum to come.
    ip.extend([0, 0, 0, 0, 64, 17, 0, 0]);
    ip.extend(Ipv4Addr::UNSPECIFIED.octets());
    ip.extend(Ipv4Addr::BROADCAST.octets());
    let sum = checksum(&ip);
    ip.splice(10..12, sum);

    let mut udp = [CLIENT_PORT.to_be_bytes(), SERVER_PORT.to_be_bytes(), length(UDP_HEADER), [0, 0]].concat();
    udp.extend(message);
    // The checksum of UDP includes the addresses, the protocol and the length.
    let sum = checksum(&[&ip[12..], &[0, 17], &length(UDP_HEADER), &udp].concat());
    udp.splice(6..8, if sum == [0, 0] { [0xff, 0xff] } else { sum });
    [&[0xff; 6], &mac[..], &[8, 0], &ip, &udp].concat()
}

fn checksum(bytes: &[u8]) -> [u8; 2] {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut sum: u64 = pairs.iter().map(|pair| u64::from(u16::from_be_bytes(*pair))).sum();
    sum += rest.first().map_or(0, |last| u64::from(*last) << 8);
    while let high @ 1.. = sum >> 16 {
        sum = (sum & 0xffff) + high;
    }
    (!u16::try_from(sum).unwrap_or(0)).to_be_bytes()
}

/// The payload of a UDP datagram in an Ethernet frame. Its checksum is ignored: the kernel has not computed it yet if the
/// sender is on the same host.
pub fn payload(frame: &[u8]) -> Option<&[u8]> {
    let ip = frame.get(ETHERNET_HEADER..)?;
    let header = usize::from(ip.first()? & 15) * 4;
    ip.get(header..)?.get(UDP_HEADER..)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: [u8; 6] = [0x52, 0x54, 0, 0x4d, 0, 0x15];
    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 21);
    const SERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

    fn encoded(request: Request) -> (Ipv4Addr, BTreeMap<u8, Vec<u8>>) {
        let identity = Identity { mac: MAC, host_name: Some("w1".to_owned()) };
        let message = request.encode(&identity, 7, 3);
        assert!(message.len() >= 300);
        assert_eq!(message[..12], [1, 1, 6, 0, 0, 0, 0, 7, 0, 3, 0, 0]);
        assert_eq!(message[28..34], MAC);
        (Ipv4Addr::from(array::<4>(&message, 12).unwrap()), options(&message[240..], &message[..236]))
    }

    /// Table 5 of RFC 2131.
    #[test]
    fn only_a_new_lease_names_its_address_and_server_in_options() {
        let (used, options) = encoded(Request::Select { address: ADDRESS, server: SERVER });
        assert_eq!(used, Ipv4Addr::UNSPECIFIED);
        assert_eq!(options[&option::WANTED_ADDRESS], ADDRESS.octets());
        assert_eq!(options[&option::SERVER], SERVER.octets());
        let (used, options) = encoded(Request::Extend { address: ADDRESS });
        assert_eq!(used, ADDRESS);
        assert!(!options.contains_key(&option::WANTED_ADDRESS) && !options.contains_key(&option::SERVER));
        let (used, options) = encoded(Request::Release { address: ADDRESS, server: SERVER });
        assert_eq!((used, options[&option::SERVER].as_slice()), (ADDRESS, &SERVER.octets()[..]));
        assert!(!options.contains_key(&option::WANTED_ADDRESS));
    }

    #[test]
    fn the_client_identifier_is_the_hardware_address() {
        let (_, options) = encoded(Request::Discover { wanted: None });
        assert_eq!(options[&option::CLIENT], [1, 0x52, 0x54, 0, 0x4d, 0, 0x15]);
    }

    fn reply(options: &[u8]) -> Option<Lease> {
        let mut message = vec![0; 236];
        message[..3].copy_from_slice(&[2, 1, 6]);
        message[16..20].copy_from_slice(&ADDRESS.octets());
        // A gateway in the field for a file.
        message[108..115].copy_from_slice(&[3, 4, 10, 77, 0, 9, 255]);
        message.extend(COOKIE);
        message.extend([53, 1, 5, 54, 4, 10, 77, 0, 1]);
        message.extend(options);
        Reply::parse(&message).map(|reply| reply.lease)
    }

    #[test]
    fn a_router_of_zeros_is_a_route_on_the_link() {
        let option = [121, 14, 32, 169, 254, 169, 254, 0, 0, 0, 0, 0, 10, 77, 0, 1];
        let routes = reply(&option).unwrap().routes.unwrap();
        let shown: Vec<String> = routes.iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["169.254.169.254/32", "0.0.0.0/0 via 10.77.0.1"]);
        assert_eq!(reply(&[121, 5, 33, 10, 77, 0, 1]).unwrap().routes, None);
    }

    #[test]
    fn a_long_option_comes_in_parts_and_in_fields_of_the_header() {
        let lease = reply(&[6, 3, 9, 9, 9, 6, 5, 9, 1, 1, 1, 1]).unwrap();
        assert_eq!(lease.resolvers, [Ipv4Addr::new(9, 9, 9, 9), Ipv4Addr::new(1, 1, 1, 1)]);
        assert!(lease.gateways.is_empty());
        assert_eq!(reply(&[52, 1, 1]).unwrap().gateways, [Ipv4Addr::new(10, 77, 0, 9)]);
    }

    #[test]
    fn a_frame_has_valid_checksums_and_contains_the_message() {
        for message in [&b"even"[..], b"odd"] {
            let frame = broadcast(MAC, message);
            assert_eq!(payload(&frame), Some(message));
            assert_eq!(checksum(&frame[14..34]), [0, 0]);
            let length = u16::try_from(message.len() + 8).unwrap().to_be_bytes();
            assert_eq!(checksum(&[&frame[26..34], &[0, 17], &length, &frame[34..]].concat()), [0, 0]);
        }
    }
}
