//! Sends echo requests, and collects their answers.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

/// Of IP and ICMP.
pub(crate) const HEADERS: usize = 28;
const ECHO_REPLY: u8 = 0;
const UNREACHABLE: u8 = 3;
const ECHO_REQUEST: u8 = 8;
const TIME_EXCEEDED: u8 = 11;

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
    pub from: Ipv4Addr,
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
pub(crate) fn exchange(host: Ipv4Addr, echoes: &[Echo], pace: Pace) -> io::Result<BTreeMap<usize, Answer>> {
    let socket = node_sys::icmp::open()?;
    // Otherwise the socket gets all ICMP messages of the machine, and may drop ours.
    if echoes.iter().all(|echo| echo.ttl == Echo::default().ttl) {
        socket.connect((host, 0))?;
    }
    let [high, low, ..] = node_sys::host::random()?;
    let mut exchange = Exchange { socket, id: [high, low], sent: Vec::new(), answers: BTreeMap::new() };
    for (number, echo) in (0..).zip(echoes) {
        exchange.socket.set_ttl(echo.ttl.into())?;
        exchange.sent.push(Instant::now());
        exchange.socket.send_to(&request(exchange.id, number, echo.bytes), (host, 0))?;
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
            let Ok(length) = self.socket.recv(&mut buffer) else { continue };
            if let Some((from, number)) = buffer.get(..length).and_then(|packet| answer(packet, self.id))
                && let Some(sent) = self.sent.get(number)
            {
                self.answers.entry(number).or_insert(Answer { from, took: sent.elapsed() });
            }
        }
        Ok(())
    }
}

pub(crate) fn request([id_high, id_low]: [u8; 2], number: u16, bytes: usize) -> Vec<u8> {
    let [high, low] = number.to_be_bytes();
    // The rest is zeros, which add nothing.
    let sum =
        (u32::from(ECHO_REQUEST) << 8) + u32::from(u16::from_be_bytes([id_high, id_low])) + u32::from(number);
    let [_, _, sum_high, sum_low] = (!((sum & 0xffff) + (sum >> 16))).to_be_bytes();
    let mut message = vec![ECHO_REQUEST, 0, sum_high, sum_low, id_high, id_low, high, low];
    message.resize(bytes.saturating_sub(HEADERS) + message.len(), 0);
    message
}

/// The host that has answered a request itself.
pub(crate) fn reply_from(packet: &[u8], id: [u8; 2]) -> Option<Ipv4Addr> {
    let (from, _) = answer(packet, id)?;
    (payload(packet)?.first() == Some(&ECHO_REPLY)).then_some(from)
}

/// The sender of a packet, and the number of the request that it answers.
fn answer(packet: &[u8], id: [u8; 2]) -> Option<(Ipv4Addr, usize)> {
    let from: [u8; 4] = *packet.get(12..)?.first_chunk()?;
    let message = payload(packet)?;
    let echo = match *message.first()? {
        ECHO_REPLY => message,
        UNREACHABLE | TIME_EXCEEDED => payload(message.get(8..)?)?,
        _ => return None,
    };
    let [_, _, _, _, id_high, id_low, high, low] = *echo.first_chunk()?;
    ([id_high, id_low] == id).then(|| (from.into(), u16::from_be_bytes([high, low]).into()))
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
        let sent = request([0xff, 0xfe], 7, 84);
        assert_eq!((sent.len(), &sent[2..4]), (64, &[0xf7, 0xf9][..]));
        let reply = [&header(2)[..], &[ECHO_REPLY], &sent[1..]].concat();
        let expired =
            [&header(1)[..], &[TIME_EXCEEDED, 0, 0, 0, 0, 0, 0, 0], &header(9), &sent[..8]].concat();
        assert_eq!(answer(&reply, [0xff, 0xfe]), Some(([10, 0, 0, 2].into(), 7)));
        assert_eq!(answer(&expired, [0xff, 0xfe]), Some(([10, 0, 0, 1].into(), 7)));
        assert_eq!(answer(&reply, [1, 2]), None);
        assert_eq!([&reply, &expired].map(|it| reply_from(it, [0xff, 0xfe]).is_some()), [true, false]);
        assert_eq!(answer(&[header(2), sent].concat(), [0xff, 0xfe]), None, "our own request, on loopback");
        assert!((0..expired.len()).all(|length| answer(&expired[..length], [0xff, 0xfe]).is_none()));
    }
}
