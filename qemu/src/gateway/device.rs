//! The gateway's port of the switch, as a smoltcp device that carries IP packets.
//!
//! The switch knows every machine's address, so the stack needs no ARP: smoltcp resolves one neighbour per second, and
//! nine machines that are asked at once would wait too long. Ethernet headers are added and removed here.

use std::cell::RefCell;
use std::rc::Rc;

use smoltcp::phy::{Checksum, Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::time::Instant;

use crate::switch::{ETHERNET_HEADER, Fabric};

/// The MTU of every machine's NIC.
const MTU: usize = 1500;

#[derive(Debug)]
pub(super) struct Port {
    fabric: Rc<RefCell<Fabric>>,
    /// The frame that is being built.
    frame: Vec<u8>,
}

impl Port {
    pub(super) fn new(fabric: Rc<RefCell<Fabric>>) -> Self {
        Port { fabric, frame: Vec::with_capacity(ETHERNET_HEADER + MTU) }
    }
}

/// A received Ethernet frame.
#[derive(Debug)]
pub(super) struct Received(Vec<u8>);

#[derive(Debug)]
pub(super) struct Sender<'a> {
    fabric: &'a RefCell<Fabric>,
    frame: &'a mut Vec<u8>,
}

impl Device for Port {
    type RxToken<'a> = Received;
    type TxToken<'a> = Sender<'a>;

    fn receive(&mut self, now: Instant) -> Option<(Received, Sender<'_>)> {
        let frame = self.fabric.borrow_mut().take_for_gateway()?;
        Some((Received(frame), self.transmit(now)?))
    }

    fn transmit(&mut self, _now: Instant) -> Option<Sender<'_>> {
        Some(Sender { fabric: &self.fabric, frame: &mut self.frame })
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = MTU;
        // Frames come over a unix socket, which flips no bits, and checking costs more than carrying.
        capabilities.checksum.ipv4 = Checksum::Tx;
        capabilities.checksum.tcp = Checksum::Tx;
        capabilities.checksum.icmpv4 = Checksum::Tx;
        capabilities.checksum.icmpv6 = Checksum::Tx;
        capabilities
    }
}

impl RxToken for Received {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(self.0.get(ETHERNET_HEADER..).unwrap_or_default())
    }
}

impl TxToken for Sender<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, build: F) -> R {
        self.frame.clear();
        self.frame.resize(ETHERNET_HEADER + length, 0);
        let result = build(self.frame.get_mut(ETHERNET_HEADER..).unwrap_or_default());
        self.fabric.borrow_mut().send_from_gateway(self.frame);
        result
    }
}
