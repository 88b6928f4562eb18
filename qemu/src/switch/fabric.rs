//! The ports of the switch: takes a frame from one port and puts it on others, without ever blocking.
//!
//! A port exists for as long as the lab; the wire behind it comes and goes with its machine. The gateway is a port
//! without a wire: its frames are answered here or put into an inbox for the TCP/IP stack.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::SystemTime;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::Instant;

use super::faults::{Fate, LinkFaults};
use super::lacp::Actor;
use super::pcap::Pcap;
use super::subnets::{SubnetId, Subnets};
use super::table::{Route, Table};
use super::vlans::{self, Vlans};
use super::wire::{Sent, Wire};
use crate::Framing;
use crate::services::{self, Client, Datagram, ndp};
use crate::{CableSpec, Fault, Mac, Network};

/// Destination, source and type.
pub(crate) const ETHERNET_HEADER: usize = 14;
const IPV4: [u8; 2] = [0x08, 0x00];
const IPV6: [u8; 2] = [0x86, 0xdd];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct PortId(pub(super) usize);

impl PortId {
    pub(crate) const GATEWAY: PortId = PortId(usize::MAX);
}

/// Limits the frames that wait for the gateway's TCP/IP stack.
const INBOX_LIMIT: usize = 1024;

/// Limits the delayed frames of a machine, as netem does by default.
const DELAYED_LIMIT: usize = 1000;

/// A frame that a slow link delivers later.
#[derive(Debug)]
pub(super) struct Delayed {
    pub(super) until: Instant,
    pub(super) frame: Vec<u8>,
}

/// Frame counters of a port since the lab started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct PortStats {
    /// Frames from the machine.
    pub received: u64,
    /// Frames to the machine.
    pub sent: u64,
    /// Frames that the machine did not read in time.
    pub dropped: u64,
}

#[derive(Debug)]
struct Port {
    name: String,
    wire: Option<Wire>,
    delayed: Sender<Delayed>,
    stats: PortStats,
    vlans: Vlans,
    has_carrier: bool,
    lacp_key: Option<u16>,
    /// LACP has made the port a part of its machine's link.
    is_aggregated: bool,
}

/// All ports of one switch.
#[derive(Debug)]
pub(crate) struct Fabric {
    subnets: Subnets,
    ports: Vec<Port>,
    table: Table,
    faults: LinkFaults,
    /// The NIC behind each address: reservations, and what ARP and NDP announced since. A shared address moves that way.
    neighbours: HashMap<IpAddr, Mac>,
    pcap: Option<Pcap>,
    inbox: VecDeque<Vec<u8>>,
    inbox_filled: Rc<Notify>,
    /// Datagram services of the host, by port of the gateway.
    relays: HashMap<u16, Sender<Datagram>>,
    assigns_addresses: bool,
}

impl Fabric {
    pub(super) fn new(network: Network, pcap: Option<Pcap>) -> Self {
        let mut table = Table::default();
        table.learn(Network::GATEWAY_MAC, PortId::GATEWAY);
        Fabric {
            neighbours: network.hosts.iter().map(|host| (host.address, host.mac)).collect(),
            subnets: Subnets::new(network),
            ports: Vec::new(),
            table,
            faults: LinkFaults::default(),
            pcap,
            inbox: VecDeque::new(),
            inbox_filled: Rc::new(Notify::new()),
            relays: HashMap::new(),
            assigns_addresses: true,
        }
    }

    /// Adds a port. The caller passes the received frames to `carry` when their time has come.
    pub(super) fn add_port(
        &mut self,
        name: String,
        cable: Option<&CableSpec>,
    ) -> (PortId, Receiver<Delayed>) {
        let (delayed, receiver) = channel(DELAYED_LIMIT);
        let mut vlans = vec![(0, SubnetId::FIRST)];
        if let Some(cable) = cable {
            vlans.clear();
            for (tag, address) in &cable.vlans {
                vlans.extend(self.subnets.containing(*address).map(|subnet| (*tag, subnet)));
                self.neighbours.entry(*address).or_insert(cable.mac);
            }
        }
        self.ports.push(Port {
            name,
            wire: None,
            delayed,
            stats: PortStats::default(),
            vlans: Vlans::new(vlans),
            has_carrier: true,
            lacp_key: cable.and_then(|cable| cable.lacp_key),
            is_aggregated: false,
        });
        (PortId(self.ports.len() - 1), receiver)
    }

    /// In the order of the machine's cables.
    fn ports_of(&self, machine: &str) -> Vec<PortId> {
        (0..).zip(&self.ports).filter(|(_, port)| port.name == machine).map(|(n, _)| PortId(n)).collect()
    }

    pub(super) fn add_fault(&mut self, name: &str, fault: Fault) {
        self.ports_of(name).into_iter().for_each(|port| self.faults.add(port, fault));
    }

    pub(super) fn clear_faults(&mut self, name: &str) {
        self.ports_of(name).into_iter().for_each(|port| self.faults.clear(port));
    }

    pub(super) fn faults(&self, name: &str) -> Vec<Fault> {
        let shared = self.ports_of(name).first().map_or(&[][..], |port| self.faults.of(*port));
        let cables = self.ports.iter().filter(|port| port.name == name).enumerate();
        let unplugged =
            cables.filter(|(_, port)| !port.has_carrier).map(|(cable, _)| Fault::Unplug { cable });
        shared.iter().copied().chain(unplugged).collect()
    }

    pub(super) fn set_carrier(&mut self, name: &str, cable: usize, on: bool) -> Option<()> {
        let id = *self.ports_of(name).get(cable)?;
        let port = self.ports.get_mut(id.0)?;
        (port.has_carrier, port.is_aggregated) = (on, false);
        port.wire.iter_mut().for_each(|wire| wire.send_carrier(on));
        self.table.forget(id);
        Some(())
    }

    pub(super) fn partition(&mut self, groups: &[Vec<String>]) {
        let group = |(number, names): (usize, &Vec<String>)| {
            let ports: Vec<_> = names.iter().flat_map(|name| self.ports_of(name)).collect();
            ports.into_iter().map(move |port| (port, number))
        };
        let groups = groups.iter().enumerate().flat_map(group).collect();
        self.faults.partition(groups);
    }

    /// The machine that has announced an address last.
    pub(super) fn machine_at(&self, address: IpAddr) -> Option<&str> {
        match self.table.port(*self.neighbours.get(&address)?)? {
            PortId::GATEWAY => None,
            PortId(index) => Some(&self.ports.get(index)?.name),
        }
    }

    /// Plugs a cable in, in place of the one of the machine's last start.
    pub(super) fn plug(
        &mut self,
        port: PortId,
        socket: Rc<AsyncFd<OwnedFd>>,
        framing: Framing,
    ) -> Rc<Notify> {
        let mut wire = Wire::new(socket, framing);
        let backlog = wire.backlog();
        if let Some(port) = self.ports.get_mut(port.0) {
            if !port.has_carrier {
                wire.send_carrier(false);
            }
            port.wire = Some(wire);
        }
        backlog
    }

    /// Takes a cable out, unless another one has replaced it.
    pub(super) fn unplug(&mut self, port: PortId, socket: &Rc<AsyncFd<OwnedFd>>) {
        if let Some(found) = self.ports.get_mut(port.0)
            && found.wire.as_ref().is_some_and(|wire| wire.is(socket))
        {
            (found.wire, found.is_aggregated) = (None, false);
            self.table.forget(port);
        }
    }

    pub(super) fn wire(&mut self, port: PortId, socket: &Rc<AsyncFd<OwnedFd>>) -> Option<&mut Wire> {
        self.ports.get_mut(port.0)?.wire.as_mut().filter(|wire| wire.is(socket))
    }

    /// Carries one frame, unless the sender's link has a fault.
    pub(super) fn forward(&mut self, from: PortId, frame: &[u8]) {
        match self.faults.on_sent(from, random) {
            Fate::Carry => self.carry(from, frame),
            Fate::Drop => {}
            Fate::Delay(delay) => {
                if let Some(port) = self.ports.get(from.0) {
                    // A full queue loses the frame.
                    let _ = port
                        .delayed
                        .try_send(Delayed { until: Instant::now() + delay, frame: frame.to_vec() });
                }
            }
        }
    }

    pub(super) fn carry(&mut self, from: PortId, frame: &[u8]) {
        let Some((_, source)) = addresses(frame) else { return };
        let Some(port) = self.ports.get_mut(from.0).filter(|port| port.has_carrier) else { return };
        port.stats.received += 1;
        if let Some(actor) = Actor::of(frame) {
            if let (Some(key), Some(wire)) = (port.lacp_key, &mut port.wire) {
                port.is_aggregated = actor.is_collecting();
                wire.send(&actor.answer(key, u16::try_from(from.0 + 1).unwrap_or(u16::MAX)));
            }
            return;
        }
        let Some((subnet, frame)) = port.vlans.receive(frame) else { return };
        // A machine that uses the gateway's MAC address must not cut the others off from the gateway.
        if source != Network::GATEWAY_MAC {
            self.table.learn(source, from);
        }
        self.switch(from, subnet, &frame);
    }

    fn switch(&mut self, from: PortId, subnet: SubnetId, frame: &[u8]) {
        let Some((destination, _)) = addresses(frame) else { return };
        self.capture(frame);
        match self.table.route(destination, from) {
            Route::Drop => {}
            Route::Port(PortId::GATEWAY) => self.deliver_to_gateway(from, subnet, frame),
            Route::Port(port) => self.deliver(from, port, subnet, frame),
            Route::Flood => {
                for port in (0..self.ports.len()).map(PortId) {
                    if port == self.representative(port) && port != self.representative(from) {
                        self.deliver(from, port, subnet, frame);
                    }
                }
                if from != PortId::GATEWAY && destination.is_multicast() {
                    self.deliver_to_gateway(from, subnet, frame);
                }
            }
        }
    }

    /// One port of an aggregated link gets its flooded frames. Until LACP runs, each port stands for itself.
    fn representative(&self, id: PortId) -> PortId {
        let Some(key) = self.ports.get(id.0).and_then(|port| port.lacp_key) else { return id };
        self.ports.iter().position(|port| port.lacp_key == Some(key) && port.is_aggregated).map_or(id, PortId)
    }

    fn deliver(&mut self, from: PortId, port: PortId, subnet: SubnetId, frame: &[u8]) {
        if !self.faults.connects(from, port) {
            return;
        }
        let Some(port) = self.ports.get_mut(port.0).filter(|port| port.has_carrier) else { return };
        let (Some(wire), Some(frame)) = (&mut port.wire, port.vlans.send(subnet, frame)) else { return };
        match wire.send(&frame) {
            Sent::Now | Sent::Queued => port.stats.sent += 1,
            Sent::Dropped => port.stats.dropped += 1,
        }
    }

    fn deliver_to_gateway(&mut self, from: PortId, subnet: SubnetId, frame: &[u8]) {
        if vlans::tag(frame).is_some() {
            return;
        }
        if let Some((address, mac)) = services::announced(frame)
            && self.subnets.get(subnet).contains(address)
            && mac != Network::GATEWAY_MAC
            && !mac.is_multicast()
        {
            self.neighbours.insert(address, mac);
        }
        let address = ip_destination(frame);
        let target = address.and_then(|address| self.subnets.route(subnet, address)).unwrap_or(subnet);
        let network = self.subnets.get(target);
        if target != subnet && !address.is_some_and(|address| network.is_gateway(address)) {
            // With the sender's port, so that partitions apply.
            return self.send_packet(from, &mut frame.to_vec());
        }
        if self.relay(frame, network) {
            return;
        }
        if !self.assigns_addresses
            && (services::datagram(frame, network).is_some_and(|found| found.port == services::DHCP_SERVER)
                || ndp::asks_for_router(frame))
        {
            return;
        }
        let now = self.faults.time_for(from, SystemTime::now());
        match services::consider(frame, network, now) {
            services::Verdict::Reply(reply) => self.switch(PortId::GATEWAY, subnet, &reply),
            services::Verdict::Stack if self.inbox.len() < INBOX_LIMIT => {
                self.inbox.push_back(frame.to_vec());
                self.inbox_filled.notify_one();
            }
            services::Verdict::Stack | services::Verdict::Ignore => {}
        }
    }

    /// Gives a datagram to a service of the host. Returns whether the gateway itself has nothing to do with the frame.
    fn relay(&self, frame: &[u8], network: &Network) -> bool {
        if self.relays.is_empty() {
            return false;
        }
        let Some(datagram) = services::datagram(frame, network) else { return false };
        let Some(relay) = self.relays.get(&datagram.port) else { return false };
        // The gateway assigns addresses beside a service that tells machines where to boot from.
        let is_shared = datagram.port == services::DHCP_SERVER;
        // Clients repeat lost datagrams.
        let _ = relay.try_send(datagram);
        !is_shared
    }

    pub(super) fn leave_dhcp_to_others(&mut self) {
        self.assigns_addresses = false;
    }

    /// Sends all datagrams to a port of the gateway through `relay`.
    pub(crate) fn add_relay(&mut self, port: u16, relay: Sender<Datagram>) {
        self.relays.insert(port, relay);
    }

    /// Sends a datagram from a port of the gateway.
    pub(crate) fn send_datagram(&mut self, client: Client, port: u16, payload: &[u8]) {
        let first = self.subnets.get(SubnetId::FIRST);
        let subnet = self.subnets.all().position(|network| network.host(client.mac).is_some()).map(SubnetId);
        if let Some(frame) = services::reply(client, port, payload, first) {
            self.switch(PortId::GATEWAY, subnet.unwrap_or(SubnetId::FIRST), &frame);
        }
    }

    /// Sends a packet of the gateway's TCP/IP stack. `frame` has room for the Ethernet header before the packet.
    pub(crate) fn send_from_gateway(&mut self, frame: &mut [u8]) {
        let Some((header, [version, ..])) = frame.split_first_chunk_mut::<ETHERNET_HEADER>() else { return };
        header[12..].copy_from_slice(if *version >> 4 == 6 { &IPV6 } else { &IPV4 });
        self.send_packet(PortId::GATEWAY, frame);
    }

    /// Addresses a frame to the machine that has its packet's destination.
    fn send_packet(&mut self, from: PortId, frame: &mut [u8]) {
        let destination = ip_destination(frame);
        let next = destination
            .and_then(|address| Some((*self.neighbours.get(&address)?, self.subnets.containing(address)?)));
        let (Some((mac, subnet)), Some(header)) = (next, frame.first_chunk_mut::<ETHERNET_HEADER>()) else {
            // The sender repeats its packet.
            if let Some(IpAddr::V6(address)) = destination
                && let Some(subnet) = self.subnets.containing(address.into())
                && let Some(question) = ndp::solicitation(address, self.subnets.get(subnet))
            {
                self.switch(PortId::GATEWAY, subnet, &question);
            }
            return tracing::debug!(?destination, "no machine has this address");
        };
        header[..6].copy_from_slice(&mac.0);
        header[6..12].copy_from_slice(&Network::GATEWAY_MAC.0);
        self.switch(from, subnet, frame);
    }

    /// The next frame for the gateway's TCP/IP stack.
    pub(crate) fn take_for_gateway(&mut self) -> Option<Vec<u8>> {
        self.inbox.pop_front()
    }

    /// Notified when a frame for the gateway's stack arrives.
    pub(crate) fn inbox_filled(&self) -> Rc<Notify> {
        Rc::clone(&self.inbox_filled)
    }

    /// The gateway's addresses. Those of the first family come first.
    pub(crate) fn gateways(&self) -> Vec<IpNet> {
        let nth = |n| self.subnets.all().filter_map(move |network| network.gateways().nth(n));
        nth(0).chain(nth(1)).collect()
    }

    pub(super) fn stats(&self) -> impl Iterator<Item = (&str, bool, PortStats)> {
        self.ports.iter().map(|port| (port.name.as_str(), port.wire.is_some(), port.stats))
    }

    fn capture(&mut self, frame: &[u8]) {
        if let Some(pcap) = &mut self.pcap
            && let Err(error) = pcap.record(frame, SystemTime::now())
        {
            tracing::warn!(%error, "capture ended");
            self.pcap = None;
        }
    }

    pub(super) fn flush_capture(&mut self) {
        if let Some(pcap) = &mut self.pcap
            && let Err(error) = pcap.flush()
        {
            tracing::warn!(%error, "capture ended");
            self.pcap = None;
        }
    }
}

fn random() -> u32 {
    let mut bytes = [0; 4];
    // Fails only on kernels without the system call. No frame is lost then.
    match rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty()) {
        Ok(_) => u32::from_ne_bytes(bytes),
        Err(_) => u32::MAX,
    }
}

fn addresses(frame: &[u8]) -> Option<(Mac, Mac)> {
    let (destination, rest) = frame.split_first_chunk::<6>()?;
    let (source, rest) = rest.split_first_chunk::<6>()?;
    // No stack sends less than a header.
    (rest.len() >= 2).then_some((Mac(*destination), Mac(*source)))
}

fn ip_destination(frame: &[u8]) -> Option<IpAddr> {
    match frame.get(12..)?.split_first_chunk()? {
        (&IPV4, header) => Some((*header.get(16..)?.first_chunk::<4>()?).into()),
        (&IPV6, header) => Some((*header.get(24..)?.first_chunk::<16>()?).into()),
        _ => None,
    }
}
