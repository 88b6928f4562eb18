//! The DHCP client: `client` decides, `message` reads and writes, and this file has the sockets.
//!
//! It is our own because a machine meets other people's servers with its first packet, and kept crates send what servers
//! refuse: RFC 2131 forbids a server identifier in renewals.

mod client;
pub mod message;

use std::io;
use std::net::Ipv4Addr;
use std::time::Instant;

pub use client::Event;
use client::{Client, Step, To};
use message::{CLIENT_PORT, Identity, SERVER_PORT};
use tokio::net::UdpSocket;
use tokio::time::{sleep_until, timeout_at};

use super::nic::Nic;

/// An Ethernet frame without jumbo size.
const FRAME_MAX: usize = 1518;

/// A DHCP client on a NIC.
#[derive(Debug)]
pub struct Dhcp {
    nic: Nic,
    client: Client,
    /// Receives all replies, also those to addresses that the NIC does not have yet. Closed while no reply is due.
    frames: Option<UdpSocket>,
    /// Sends from the leased address, and stays open, so that the kernel does not tell the server that the port is closed.
    own: Option<UdpSocket>,
}

impl Dhcp {
    /// With `wanted`, only a lease of that address is accepted.
    pub fn on(nic: &Nic, host_name: Option<&str>, wanted: Option<Ipv4Addr>) -> io::Result<Self> {
        let [a, b, c, d, ..] = node_sys::host::random()?;
        let identity = Identity { mac: nic.mac.0, host_name: host_name.map(str::to_owned) };
        let client = Client::new(identity, wanted, u32::from_be_bytes([a, b, c, d]), Instant::now());
        Ok(Self { nic: nic.clone(), client, frames: None, own: None })
    }

    pub fn nic(&self) -> &Nic {
        &self.nic
    }

    /// Asks for a lease and extends it, until there is something to report. May be interrupted, and called again after an
    /// error.
    pub async fn next(&mut self) -> io::Result<Event> {
        let mut frame = [0; FRAME_MAX];
        loop {
            match self.client.step(Instant::now()) {
                Step::Report(event) => return Ok(event),
                Step::Sleep(until) => {
                    (self.frames, self.own) = (None, None);
                    sleep_until(until.into()).await;
                }
                Step::Send(message, to) => self.send(&message, to).await?,
                Step::Receive(until) => {
                    let socket = self.frames()?;
                    let Ok(received) = timeout_at(until.into(), socket.recv(&mut frame)).await else {
                        continue;
                    };
                    let message = frame.get(..received?).and_then(message::payload).unwrap_or_default();
                    if let Some(event) = self.client.receive(message, Instant::now()) {
                        return Ok(event);
                    }
                }
            }
        }
    }

    /// Gives the lease back. The address must still be there.
    pub async fn release(&mut self) -> io::Result<()> {
        match self.client.release(Instant::now()) {
            Some((message, to)) => self.send(&message, to).await,
            None => Ok(()),
        }
    }

    async fn send(&mut self, message: &[u8], to: To) -> io::Result<()> {
        let (from, server) = match to {
            To::Broadcast => {
                let frame = message::broadcast(self.client.mac(), message);
                self.frames()?.send(&frame).await?;
                return Ok(());
            }
            To::BroadcastFrom(from) => (from, Ipv4Addr::BROADCAST),
            To::Server { from, server } => (from, server),
        };
        // Opened first, because the reply may arrive at once.
        self.frames()?;
        // It has the same address and port.
        self.own = None;
        let socket = UdpSocket::bind((from, CLIENT_PORT)).await?;
        socket.set_broadcast(true)?;
        socket.bind_device(Some(self.nic.name.as_bytes()))?;
        socket.send_to(message, (server, SERVER_PORT)).await?;
        self.own = Some(socket);
        Ok(())
    }

    fn frames(&mut self) -> io::Result<&UdpSocket> {
        let socket = match self.frames.take() {
            Some(socket) => socket,
            // For the runtime, all sockets that send and receive datagrams are alike.
            None => UdpSocket::from_std(node_sys::packet::open(self.nic.index, CLIENT_PORT)?.into())?,
        };
        Ok(self.frames.insert(socket))
    }
}
