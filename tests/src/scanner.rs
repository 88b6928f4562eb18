//! A port scanner on the NIC of a stopped machine. It sends packets from any address of the lab.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use etherparse::{
    ArpEthIpv4Packet, ArpOperation, IpHeaders, NetSlice, PacketBuilder, PacketBuilderStep, SlicedPacket,
    TransportSlice,
};
use lab::Mac;
use nix::sys::socket::sockopt::ReceiveTimeout;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, UnixAddr, connect, recv, send, setsockopt, socket,
};
use nix::sys::time::TimeVal;
use serde_json::Value;

const ATTEMPTS: u16 = 20;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const NEIGHBOUR_SOLICITATION: u8 = 135;
const FIRST_PORT: u16 = 40_000;

#[derive(Debug, Clone, Copy)]
pub struct Host {
    pub address: IpAddr,
    pub mac: Mac,
}

/// What answered a SYN packet. A firewall that drops it sends no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    Open,
    /// The packet has passed the firewall, but no service listens.
    Refused,
}

#[derive(Debug)]
pub struct Scanner {
    nic: OwnedFd,
    mac: Mac,
    port: u16,
}

/// The socket of a machine's port of the switch. `status` is from `slipway lab status --json`.
pub fn switch_port(status: &Value, machine: &str) -> Result<PathBuf> {
    let directory = status["directory"].as_str().context("slipway lab status prints no directory")?;
    let file = Path::new(directory).join("running.json");
    let text = std::fs::read(&file).with_context(|| format!("reading {}", file.display()))?;
    let running: Value =
        serde_json::from_slice(&text).with_context(|| format!("reading {}", file.display()))?;
    let sockets = running["run"].as_str().with_context(|| format!("{} names no sockets", file.display()))?;
    Ok(Path::new(sockets).join(machine).join("net"))
}

impl Scanner {
    /// `socket` is the machine's port of the lab's switch.
    pub fn connect(path: &Path, mac: Mac) -> Result<Self> {
        let doing = || format!("connecting to the switch at {}", path.display());
        let nic = socket(AddressFamily::Unix, SockType::SeqPacket, SockFlag::SOCK_CLOEXEC, None);
        let nic = nic.with_context(doing)?;
        connect(nic.as_raw_fd(), &UnixAddr::new(path).with_context(doing)?).with_context(doing)?;
        setsockopt(&nic, ReceiveTimeout, &TimeVal::new(0, 50_000)).with_context(doing)?;
        Ok(Self { nic, mac, port: FIRST_PORT })
    }

    /// Returns the TCP ports of `to` that answer packets from `from`. `open` is a port that must answer: it is asked
    /// last, so after its answer no other answer is missing.
    pub fn scan(
        &mut self,
        from: IpAddr,
        to: Host,
        ports: &[u16],
        open: u16,
    ) -> Result<BTreeMap<u16, Answer>> {
        let mut answers = BTreeMap::new();
        for _ in 0..ATTEMPTS {
            // A connection tracker would recognise the packets of the previous attempt.
            self.port += 1;
            // Answers to `from` come to this NIC, even if a machine has the address.
            self.announce(Host { address: from, mac: self.mac }, to)?;
            for port in ports.iter().chain([&open]) {
                let mut frame = Vec::new();
                self.packet(from, to)?
                    .tcp(self.port, *port, 1, 64_240)
                    .syn()
                    .write(&mut frame, &[])
                    .context("building a packet")?;
                self.send(&frame)?;
            }
            let started = Instant::now();
            while started.elapsed() < ATTEMPT_TIMEOUT {
                let Some((port, answer)) = self.receive(from, to.address) else { continue };
                answers.insert(port, answer);
                if port == open {
                    return Ok(answers);
                }
            }
        }
        bail!("port {open} of {} does not answer {from}", to.address)
    }

    /// Updates the entry for `host` in the neighbour table of `to`.
    pub fn announce(&self, host: Host, to: Host) -> Result<()> {
        let mut frame = Vec::new();
        let (sender, target) = match (host.address, to.address) {
            (IpAddr::V4(sender), IpAddr::V4(target)) => (sender, target),
            (_, IpAddr::V4(_)) => bail!("{host:?} and {to:?} are of different families"),
            (_, IpAddr::V6(target)) => {
                let body = [&target.octets()[..], &[1, 1], &host.mac.0].concat();
                self.packet(host.address, to)?
                    .icmpv6_raw(NEIGHBOUR_SOLICITATION, 0, [0; 4])
                    .write(&mut frame, &body)?;
                return self.send(&frame);
            }
        };
        let request = ArpEthIpv4Packet {
            operation: ArpOperation::REQUEST,
            sender_mac: host.mac.0,
            sender_ipv4: sender.octets(),
            target_mac: [0; 6],
            target_ipv4: target.octets(),
        };
        PacketBuilder::ethernet2(self.mac.0, to.mac.0)
            .arp(request.into())
            .write(&mut frame)
            .context("building an ARP request")?;
        self.send(&frame)
    }

    fn packet(&self, from: IpAddr, to: Host) -> Result<PacketBuilderStep<IpHeaders>> {
        let frame = PacketBuilder::ethernet2(self.mac.0, to.mac.0);
        match (from, to.address) {
            (IpAddr::V4(from), IpAddr::V4(to)) => Ok(frame.ipv4(from.octets(), to.octets(), 64)),
            (IpAddr::V6(from), IpAddr::V6(to)) => Ok(frame.ipv6(from.octets(), to.octets(), u8::MAX)),
            _ => bail!("{from} and {to:?} are of different families"),
        }
    }

    fn send(&self, frame: &[u8]) -> Result<()> {
        send(self.nic.as_raw_fd(), frame, MsgFlags::MSG_NOSIGNAL).context("sending a packet").map(drop)
    }

    /// Returns none if no packet arrives soon, or another one.
    fn receive(&self, from: IpAddr, to: IpAddr) -> Option<(u16, Answer)> {
        let mut frame = [0; 2048];
        let length = recv(self.nic.as_raw_fd(), &mut frame, MsgFlags::empty()).ok()?;
        let packet = SlicedPacket::from_ethernet(frame.get(..length)?).ok()?;
        let TransportSlice::Tcp(tcp) = packet.transport? else { return None };
        let is_answer = tcp.destination_port() == self.port
            && match packet.net? {
                NetSlice::Ipv4(ip) => {
                    ip.header().source_addr() == to && ip.header().destination_addr() == from
                }
                NetSlice::Ipv6(ip) => {
                    ip.header().source_addr() == to && ip.header().destination_addr() == from
                }
                NetSlice::Arp(_) => false,
            };
        let answer = if tcp.syn() { Answer::Open } else { Answer::Refused };
        is_answer.then_some((tcp.source_port(), answer))
    }
}
