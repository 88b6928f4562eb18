//! A port scanner on the NIC of a stopped machine. It sends packets from any address of the lab.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use etherparse::{ArpEthIpv4Packet, ArpOperation, NetSlice, PacketBuilder, SlicedPacket, TransportSlice};
use lab::Mac;
use nix::sys::socket::sockopt::ReceiveTimeout;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, UnixAddr, connect, recv, send, setsockopt, socket,
};
use nix::sys::time::TimeVal;
use serde_json::Value;

const ATTEMPTS: u16 = 20;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_PORT: u16 = 40_000;

#[derive(Debug, Clone, Copy)]
pub struct Host {
    pub address: Ipv4Addr,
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
        from: Ipv4Addr,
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
                PacketBuilder::ethernet2(self.mac.0, to.mac.0)
                    .ipv4(from.octets(), to.address.octets(), 64)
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

    /// Updates the entry for `host` in the ARP table of `to`.
    pub fn announce(&self, host: Host, to: Host) -> Result<()> {
        let request = ArpEthIpv4Packet {
            operation: ArpOperation::REQUEST,
            sender_mac: host.mac.0,
            sender_ipv4: host.address.octets(),
            target_mac: [0; 6],
            target_ipv4: to.address.octets(),
        };
        let mut frame = Vec::new();
        PacketBuilder::ethernet2(self.mac.0, to.mac.0)
            .arp(request.into())
            .write(&mut frame)
            .context("building an ARP request")?;
        self.send(&frame)
    }

    fn send(&self, frame: &[u8]) -> Result<()> {
        send(self.nic.as_raw_fd(), frame, MsgFlags::MSG_NOSIGNAL).context("sending a packet").map(drop)
    }

    /// Returns none if no packet arrives soon, or another one.
    fn receive(&self, from: Ipv4Addr, to: Ipv4Addr) -> Option<(u16, Answer)> {
        let mut frame = [0; 2048];
        let length = recv(self.nic.as_raw_fd(), &mut frame, MsgFlags::empty()).ok()?;
        let packet = SlicedPacket::from_ethernet(frame.get(..length)?).ok()?;
        let (NetSlice::Ipv4(ip), TransportSlice::Tcp(tcp)) = (packet.net?, packet.transport?) else {
            return None;
        };
        let header = ip.header();
        let is_answer = (header.source_addr(), header.destination_addr(), tcp.destination_port())
            == (to, from, self.port);
        let answer = if tcp.syn() { Answer::Open } else { Answer::Refused };
        is_answer.then_some((tcp.source_port(), answer))
    }
}
