//! Sends echo requests, and collects their answers.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use machine_config::families::{Family, Ip as _};

const IPV6_HEADER: usize = 40;

/// The numbers of ICMP or ICMPv6.
struct Types {
    request: u8,
    reply: u8,
    /// "Unreachable" and "time exceeded".
    errors: [u8; 2],
}

fn types(family: Family) -> Types {
    match family {
        Family::V4 => Types { request: 8, reply: 0, errors: [3, 11] },
        Family::V6 => Types { request: 128, reply: 129, errors: [1, 3] },
    }
}

/// Bytes of the IP and ICMP headers.
pub(crate) fn headers(family: Family) -> usize {
    8 + if family == Family::V4 { 20 } else { IPV6_HEADER }
}

fn open(family: Family) -> io::Result<UdpSocket> {
    match family {
        Family::V4 => node_sys::icmp::open(),
        Family::V6 => node_sys::icmp::open_v6(),
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Echo {
    /// With headers.
    pub bytes: usize,
    pub ttl: u8,
}

impl Default for Echo {
    fn default() -> Self {
        Self { bytes: 84, ttl: 64 }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Answer {
    /// The host, or a router on the way.
    pub from: IpAddr,
    pub took: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    /// Between two requests.
    pub interval: Duration,
    /// After the last one.
    pub patience: Duration,
}

/// Returns the answers by the position of their request. Routers answer only if a request has a low TTL.
pub(crate) fn exchange(host: IpAddr, echoes: &[Echo], pace: Pace) -> io::Result<BTreeMap<usize, Answer>> {
    let socket = open(host.family())?;
    // Otherwise the socket gets all ICMP messages of the machine, and may drop ours.
    if echoes.iter().all(|echo| echo.ttl == Echo::default().ttl) {
        socket.connect((host, 0))?;
    }
    let [high, low, ..] = node_sys::host::random()?;
    let mut exchange = Exchange { socket, id: [high, low], sent: Vec::new(), answers: BTreeMap::new() };
    for (number, echo) in (0..).zip(echoes) {
        match host.family() {
            Family::V4 => exchange.socket.set_ttl(echo.ttl.into())?,
            Family::V6 => node_sys::icmp::set_hop_limit(&exchange.socket, echo.ttl)?,
        }
        exchange.sent.push(Instant::now());
        exchange.socket.send_to(&request(host.family(), exchange.id, number, echo.bytes), (host, 0))?;
        exchange.receive(pace.interval, usize::MAX)?;
    }
    exchange.receive(pace.patience, echoes.len())?;
    Ok(exchange.answers)
}

struct Exchange {
    socket: UdpSocket,
    id: [u8; 2],
    sent: Vec<Instant>,
    answers: BTreeMap<usize, Answer>,
}

impl Exchange {
    fn receive(&mut self, time: Duration, enough: usize) -> io::Result<()> {
        let (started, mut buffer) = (Instant::now(), [0; 160]);
        while self.answers.len() < enough {
            let Some(left) = time.checked_sub(started.elapsed()).filter(|left| !left.is_zero()) else {
                break;
            };
            self.socket.set_read_timeout(Some(left))?;
            // An error is a timeout, or a router's message about an earlier request.
            let Ok((length, from)) = self.socket.recv_from(&mut buffer) else { continue };
            let from = from.ip();
            if let Some(number) =
                buffer.get(..length).and_then(|packet| answer(from.family(), packet, self.id))
                && let Some(sent) = self.sent.get(number)
            {
                self.answers.entry(number).or_insert(Answer { from, took: sent.elapsed() });
            }
        }
        Ok(())
    }
}

fn request(family: Family, [id_high, id_low]: [u8; 2], number: u16, bytes: usize) -> Vec<u8> {
    let (kind, [high, low]) = (types(family).request, number.to_be_bytes());
    // The rest is zeros, which add nothing. For IPv6, the kernel replaces the sum.
    let sum = (u32::from(kind) << 8) + u32::from(u16::from_be_bytes([id_high, id_low])) + u32::from(number);
    let [_, _, sum_high, sum_low] = (!((sum & 0xffff) + (sum >> 16))).to_be_bytes();
    let mut message = vec![kind, 0, sum_high, sum_low, id_high, id_low, high, low];
    message.resize(bytes.saturating_sub(headers(family)) + message.len(), 0);
    message
}

/// The number of the request that a packet answers.
fn answer(family: Family, packet: &[u8], id: [u8; 2]) -> Option<usize> {
    let (message, types) = (message(family, packet)?, types(family));
    let echo = match (message.first()?, family) {
        (kind, _) if *kind == types.reply => message,
        (kind, _) if !types.errors.contains(kind) => return None,
        (_, Family::V4) => payload(message.get(8..)?)?,
        (_, Family::V6) => message.get(8 + IPV6_HEADER..)?,
    };
    let [_, _, _, _, id_high, id_low, high, low] = *echo.first_chunk()?;
    ([id_high, id_low] == id).then(|| u16::from_be_bytes([high, low]).into())
}

fn message(family: Family, packet: &[u8]) -> Option<&[u8]> {
    if family == Family::V4 { payload(packet) } else { Some(packet) }
}

fn payload(packet: &[u8]) -> Option<&[u8]> {
    packet.get(usize::from(packet.first()? & 0x0f) * 4..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_and_messages_of_routers_are_matched_by_id() {
        let header = |from: u8| [&[0x45; 12][..], &[10, 0, 0, from], &[0; 4]].concat();
        let sent = request(Family::V4, [0xff, 0xfe], 7, 84);
        assert_eq!((sent.len(), &sent[2..4]), (64, &[0xf7, 0xf9][..]));
        let reply = [&header(2)[..], &[0], &sent[1..]].concat();
        let expired = [&header(1)[..], &[11, 0, 0, 0, 0, 0, 0, 0], &header(9), &sent[..8]].concat();
        assert_eq!(answer(Family::V4, &reply, [0xff, 0xfe]), Some(7));
        assert_eq!(answer(Family::V4, &expired, [0xff, 0xfe]), Some(7));
        assert_eq!(answer(Family::V4, &reply, [1, 2]), None);
        assert_eq!(
            answer(Family::V4, &[header(2), sent].concat(), [0xff, 0xfe]),
            None,
            "our own request, on loopback"
        );
        assert!(
            (0..expired.len()).all(|length| answer(Family::V4, &expired[..length], [0xff, 0xfe]).is_none())
        );
    }
}
