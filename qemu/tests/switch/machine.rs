//! A machine with a TCP echo server. Tests with real kernels are in `tests/`.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::{Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::socket::tcp;
use smoltcp::wire::{EthernetAddress, HardwareAddress, IpAddress, IpCidr};

use crate::net::{Cable, address, mac};

pub struct TcpMachine {
    stop: Arc<AtomicBool>,
    echoed: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

impl TcpMachine {
    pub fn start(cable: Cable, number: u8, port: u16, connections: usize) -> Self {
        let (stop, echoed) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let thread = std::thread::spawn({
            let (stop, echoed) = (Arc::clone(&stop), Arc::clone(&echoed));
            move || run(cable, number, port, connections, &stop, &echoed)
        });
        TcpMachine { stop, echoed, thread: Some(thread) }
    }

    /// Bytes sent back so far.
    pub fn echoed(&self) -> usize {
        self.echoed.load(Ordering::Relaxed)
    }
}

impl Drop for TcpMachine {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// A machine's TCP/IP stack.
struct Stack {
    nic: Nic,
    interface: Interface,
    sockets: SocketSet<'static>,
    started: Instant,
}

impl Stack {
    fn new(cable: Cable, number: u8) -> Self {
        let mut nic = Nic { cable, received: VecDeque::new() };
        let config = Config::new(HardwareAddress::Ethernet(EthernetAddress(mac(number).0)));
        let mut interface = Interface::new(config, &mut nic, smoltcp::time::Instant::ZERO);
        interface.update_ip_addrs(|list| {
            list.push(IpCidr::new(IpAddress::Ipv4(address(number)), 24)).unwrap();
        });
        Stack { nic, interface, sockets: SocketSet::new(Vec::new()), started: Instant::now() }
    }

    fn add_socket(&mut self) -> SocketHandle {
        let buffer = || tcp::SocketBuffer::new(vec![0; 65_536]);
        self.sockets.add(tcp::Socket::new(buffer(), buffer()))
    }

    fn receive(&mut self) {
        while let Some(frame) = self.nic.cable.receive_within(Duration::from_millis(1)) {
            self.nic.received.push_back(frame);
            if self.nic.received.len() >= 32 {
                break;
            }
        }
        self.poll();
    }

    fn poll(&mut self) {
        let now = smoltcp::time::Instant::from_millis(self.started.elapsed().as_millis() as i64);
        self.interface.poll(now, &mut self.nic, &mut self.sockets);
    }
}

fn run(cable: Cable, number: u8, port: u16, connections: usize, stop: &AtomicBool, echoed: &AtomicUsize) {
    let mut stack = Stack::new(cable, number);
    let handles: Vec<_> = (0..connections).map(|_| stack.add_socket()).collect();
    while !stop.load(Ordering::Relaxed) {
        for handle in &handles {
            echo(stack.sockets.get_mut(*handle), port, echoed);
        }
        stack.poll();
        stack.receive();
    }
}

/// Connects to a port of the gateway, and returns all data from it.
pub fn read_from_gateway(cable: Cable, number: u8, gateway: Ipv4Addr, port: u16) -> Vec<u8> {
    let mut stack = Stack::new(cable, number);
    let handle = stack.add_socket();
    let socket = stack.sockets.get_mut::<tcp::Socket<'_>>(handle);
    socket.connect(stack.interface.context(), (gateway, port), 50_000).unwrap();
    let mut received = Vec::new();
    while stack.started.elapsed() < Duration::from_secs(10) {
        stack.poll();
        stack.receive();
        let socket = stack.sockets.get_mut::<tcp::Socket<'_>>(handle);
        while socket.can_recv() {
            socket.recv(|bytes| (bytes.len(), received.extend_from_slice(bytes))).unwrap();
        }
        if socket.state() == tcp::State::CloseWait {
            break;
        }
    }
    received
}

fn echo(socket: &mut tcp::Socket<'_>, port: u16, echoed: &AtomicUsize) {
    while socket.can_recv() && socket.can_send() {
        let room = socket.send_capacity() - socket.send_queue();
        let bytes =
            socket.recv(|bytes| (bytes.len().min(room), bytes[..bytes.len().min(room)].to_vec())).unwrap();
        let sent = socket.send_slice(&bytes).unwrap();
        assert_eq!(sent, bytes.len());
        echoed.fetch_add(sent, Ordering::Relaxed);
    }
    if socket.state() == tcp::State::CloseWait && !socket.can_recv() {
        socket.close();
    }
    if !socket.is_open() {
        socket.listen(port).unwrap();
    }
}

struct Nic {
    cable: Cable,
    received: VecDeque<Vec<u8>>,
}

struct Received(Vec<u8>);

struct Room<'a>(&'a mut Cable);

impl Device for Nic {
    type RxToken<'a> = Received;
    type TxToken<'a> = Room<'a>;

    fn receive(&mut self, _: smoltcp::time::Instant) -> Option<(Received, Room<'_>)> {
        let frame = self.received.pop_front()?;
        Some((Received(frame), Room(&mut self.cable)))
    }

    fn transmit(&mut self, _: smoltcp::time::Instant) -> Option<Room<'_>> {
        Some(Room(&mut self.cable))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ethernet;
        capabilities.max_transmission_unit = 1514;
        capabilities
    }
}

impl RxToken for Received {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(&self.0)
    }
}

impl TxToken for Room<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, build: F) -> R {
        let mut frame = vec![0; length];
        let result = build(&mut frame);
        self.0.send(&frame);
        result
    }
}
