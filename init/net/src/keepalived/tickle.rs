//! Ends the connections of the VIP's last owner.
//!
//! A client that waits for an answer or watches objects sends nothing, so it would not notice that the address has moved. The
//! owner therefore tells its peers about its connections. The next owner sends each client a wrong ACK, a "tickle". The client
//! answers with the right numbers, and this machine's kernel resets the connection, because it does not know it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use machine_config::families::Ip as _;
use node_common::files;

use super::settings::{PEERS_MAX, octets, peers_of};

pub(crate) const PORT: u16 = 7444;
const POLL: Duration = Duration::from_millis(250);
const SHARE_EVERY: Duration = Duration::from_secs(1);
/// Longer than a takeover. Tickles are repeated until then, because the first may overtake the announcement of the address.
const REMEMBERED: Duration = Duration::from_secs(6);
const CONNECTIONS_MAX: usize = 16_384;
/// Holds whole entries of either family.
const DATAGRAM_BYTES: usize = 1000;
/// Earlier releases send this much.
const RECEIVED_MAX: usize = 1024;
const ESTABLISHED: &str = "01";
const TCP: u8 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    /// Of the VIP.
    port: u16,
    client: SocketAddr,
}

pub(super) fn serve(address: IpAddr, own: IpAddr, file: &Path) -> io::Result<()> {
    let peers = || peers_of(&files::read_text(file, PEERS_MAX).unwrap_or_default(), own.family());
    let socket = UdpSocket::bind((own, PORT))?;
    let (mut known, mut next) = (BTreeMap::<Connection, Instant>::new(), Instant::now());
    socket.set_read_timeout(Some(POLL))?;
    loop {
        let mut buffer = [0; RECEIVED_MAX];
        if let Ok((length, from)) = socket.recv_from(&mut buffer)
            && peers().contains(&from.ip())
        {
            let entries = buffer.get(..length).unwrap_or_default().chunks_exact(4 + octets(own).len());
            let room = CONNECTIONS_MAX.saturating_sub(known.len());
            known.extend(entries.take(room).filter_map(Connection::decode).map(|it| (it, Instant::now())));
        }
        if Instant::now() < next {
            continue;
        }
        known.retain(|_, seen| seen.elapsed() < REMEMBERED);
        // Only the owner can bind to the address.
        let Ok(raw) = node_sys::tcp::open_raw(address) else {
            next = Instant::now() + POLL;
            continue;
        };
        next = Instant::now() + SHARE_EVERY;
        // Clients and peers may be gone. A lost packet only leaves a client to its own timeout.
        for connection in known.keys() {
            for tickle in connection.tickles(address) {
                let _ = raw.send_to(&tickle, (connection.client.ip(), 0));
            }
        }
        let tables =
            ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
        let own = tables.iter().flat_map(|table| established(table, address));
        let bytes: Vec<u8> = own.take(CONNECTIONS_MAX).flat_map(Connection::encode).collect();
        for peer in peers() {
            bytes.chunks(DATAGRAM_BYTES).for_each(|datagram| drop(socket.send_to(datagram, (peer, PORT))));
        }
    }
}

pub fn established(table: &str, address: IpAddr) -> impl Iterator<Item = Connection> {
    table.lines().filter_map(move |line| {
        let mut words = line.split_whitespace().skip(1);
        let (local, client) = (endpoint(words.next()?)?, endpoint(words.next()?)?);
        let is_wanted = words.next()? == ESTABLISHED && local.ip() == address && client.ip() != address;
        is_wanted.then_some(Connection { port: local.port(), client })
    })
}

/// The kernel prints addresses as words in the CPU's byte order. Go's servers have IPv4 clients on sockets for IPv6.
fn endpoint(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let word = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    Some(SocketAddr::new(from_octets(&bytes)?, u16::from_str_radix(port, 16).ok()?))
}

fn from_octets(bytes: &[u8]) -> Option<IpAddr> {
    match <[u8; 16]>::try_from(bytes) {
        Ok(long) => Some(IpAddr::from(long).to_canonical()),
        Err(_) => Some(<[u8; 4]>::try_from(bytes).ok()?.into()),
    }
}

impl Connection {
    pub fn encode(self) -> Vec<u8> {
        [&self.port.to_be_bytes()[..], &self.client.port().to_be_bytes(), &octets(self.client.ip())].concat()
    }

    pub fn decode(entry: &[u8]) -> Option<Self> {
        let (&[own_high, own_low, high, low], address) = entry.split_first_chunk()?;
        let client = SocketAddr::new(from_octets(address)?, u16::from_be_bytes([high, low]));
        Some(Self { port: u16::from_be_bytes([own_high, own_low]), client })
    }

    /// Firewalls let only old numbers pass. One of two opposite numbers is old, for the sequence and for the acknowledgement.
    pub fn tickles(self, address: IpAddr) -> [Vec<u8>; 4] {
        [(0, 0), (0, 0x80), (0x80, 0), (0x80, 0x80)].map(|(sequence, acknowledged)| {
            let ports = [self.port, self.client.port()].map(u16::to_be_bytes).concat();
            // A header of five words, the flag ACK, and a window.
            let header = [&ports[..], &[sequence, 0, 0, 0, acknowledged, 0, 0, 0, 0x50, 0x10, 4, 0]].concat();
            // The pseudo header of IPv6 has another layout, but the same sum.
            let covered =
                [&octets(address)[..], &octets(self.client.ip()), &[0, TCP, 0, 20], &header].concat();
            [&header[..], &checksum(&covered), &[0, 0]].concat()
        })
    }
}

fn checksum(bytes: &[u8]) -> [u8; 2] {
    let sum: u32 = bytes.as_chunks().0.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    let [_, _, high, low] = (!(sum + (sum >> 16))).to_be_bytes();
    [high, low]
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernels_tables_have_the_clients_of_an_address() {
        let address = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 77));
        let listener = TcpListener::bind((address, 0)).unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap().to_string().parse().unwrap();
        let expected = Connection { port: server.port(), client };
        let _accepted = listener.accept().unwrap();
        assert!(established(&fs::read_to_string("/proc/net/tcp").unwrap(), address).any(|it| it == expected));
        assert_eq!(Connection::decode(&expected.encode()), Some(expected));
        assert_eq!(endpoint("0000000000000000FFFF000064004D0A:192B"), "10.77.0.100:6443".parse().ok());
        assert_eq!(endpoint("00000000000000000000000001000000:192B"), "[::1]:6443".parse().ok());
    }

    #[test]
    fn a_tickle_has_a_valid_checksum() {
        let connection = Connection { port: 6443, client: "255.255.0.9:65535".parse().unwrap() };
        for tickle in connection.tickles([10, 0, 0, 1].into()) {
            let covered = [&[10, 0, 0, 1, 255, 255, 0, 9, 0, TCP, 0, 20][..], &tickle].concat();
            assert_eq!((tickle.len(), checksum(&covered)), (20, [0, 0]));
        }
    }
}
