//! Pings all other nodes, and counts the pings that each has missed.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use machine_config::MachineName;
use machine_config::families::Family;

use crate::icmp::{self, Echo};

pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// Nodes that are off for long get only one of this many pings, because each causes broadcasts for their address.
const RARELY: u32 = 8;
const LONG: u32 = 120;
/// The socket's buffer holds only some hundred answers.
const PINGS_AT_ONCE: usize = 32;

#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub name: MachineName,
    pub is_control_plane: bool,
    /// Rounds since its last answer. None before the first: the node may be new, or behind a firewall.
    pub missed: Option<u32>,
}

impl Peer {
    /// In rounds and not by the clock, so that a pause of this machine does not count against others.
    pub(super) fn silence(&self) -> Option<Duration> {
        Some(INTERVAL.saturating_mul(self.missed?))
    }
}

pub(super) type Peers = BTreeMap<IpAddr, Peer>;

#[derive(Debug)]
pub(super) struct Pings {
    socket: UdpSocket,
    family: Family,
    id: [u8; 2],
    round: u32,
}

impl Pings {
    pub(super) fn open(family: Family) -> io::Result<Self> {
        let socket = icmp::open(family)?;
        socket.set_nonblocking(true)?;
        let [high, low, ..] = node_sys::host::random()?;
        Ok(Self { socket, family, id: [high, low], round: 0 })
    }

    /// Afterwards, a node that has answered the last round has missed none.
    pub(super) fn count(&self, peers: &mut Peers) {
        for missed in peers.values_mut().filter_map(|peer| peer.missed.as_mut()) {
            *missed = missed.saturating_add(1);
        }
        self.receive(peers);
    }

    pub(super) fn send(&mut self, peers: &mut Peers) {
        let is_all = self.round.is_multiple_of(RARELY);
        self.round = self.round.wrapping_add(1);
        let due = peers.iter().filter(|(_, peer)| is_all || peer.missed.is_some_and(|missed| missed < LONG));
        let due: Vec<IpAddr> = due.map(|(address, _)| *address).collect();
        let request = icmp::request(self.family, self.id, 0, Echo::default().bytes);
        for addresses in due.chunks(PINGS_AT_ONCE) {
            for address in addresses {
                // A ping that was not sent is not missed. Those to many lost nodes can fill the socket's buffer.
                if self.socket.send_to(&request, (*address, 0)).is_err()
                    && let Some(Peer { missed: Some(missed), .. }) = peers.get_mut(address)
                {
                    *missed = missed.saturating_sub(1);
                }
            }
            self.receive(peers);
        }
    }

    fn receive(&self, peers: &mut Peers) {
        let mut buffer = [0; 160];
        // Bounded, because the socket gets all ICMP messages of the machine.
        for _ in 0..peers.len().saturating_add(1024) {
            let Ok((length, from)) = self.socket.recv_from(&mut buffer) else { return };
            if buffer.get(..length).is_some_and(|packet| icmp::is_reply(self.family, packet, self.id))
                && let Some(peer) = peers.get_mut(&from.ip())
            {
                peer.missed = Some(0);
            }
        }
    }
}
