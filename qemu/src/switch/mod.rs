//! The learning switch: a unix socket per cable and a built-in port for the gateway, all on one thread.
//!
//! A port outlives its cable: a machine that restarts connects to the same path and replaces its old cable.

mod fabric;
mod faults;
mod lacp;
mod pcap;
mod subnets;
mod table;
mod vlans;
mod wire;

use std::cell::RefCell;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use rustix::net::{
    AddressFamily, SocketAddrUnix, SocketFlags, SocketType, accept_with, bind, listen, socket_with,
};
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;
use tokio::sync::mpsc::Receiver;
use tokio::task::{AbortHandle, spawn_local};

use crate::Framing;
use crate::error::{Doing, Result, on};
use crate::{CableSpec, Fault, Network};
use fabric::Delayed;
pub use fabric::PortStats;
pub(crate) use fabric::{ETHERNET_HEADER, Fabric, PortId};
use wire::FrameReader;

/// Frames read from one machine before the other machines get their turn.
const BURST: usize = 64;

const CAPTURE_FLUSH: Duration = Duration::from_secs(1);

/// Dropping the switch unplugs every cable.
#[derive(Debug)]
pub struct Switch {
    fabric: Rc<RefCell<Fabric>>,
    tasks: Vec<AbortHandle>,
    tap: Option<Cable>,
}

impl Switch {
    /// A switch without machines. Must be called on a `LocalSet`.
    pub fn new(network: Network, capture: Option<&Path>) -> Result<Self> {
        let pcap = capture.map(pcap::Pcap::create).transpose()?;
        let captures = pcap.is_some();
        let fabric = Rc::new(RefCell::new(Fabric::new(network, pcap)));
        let mut tasks = Vec::new();
        if captures {
            let fabric = Rc::clone(&fabric);
            let flushes = spawn_local(async move {
                loop {
                    tokio::time::sleep(CAPTURE_FLUSH).await;
                    fabric.borrow_mut().flush_capture();
                }
            });
            tasks.push(flushes.abort_handle());
        }
        Ok(Switch { fabric, tasks, tap: None })
    }

    /// Adds a port, which listens at `path` for the machine's NIC.
    pub fn open_port(&mut self, name: &str, path: &Path, framing: Framing, cable: &CableSpec) -> Result<()> {
        let kind = match framing {
            Framing::Stream => SocketType::STREAM,
            Framing::Message | Framing::Tap => SocketType::SEQPACKET,
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket =
            socket_with(AddressFamily::UNIX, kind, flags, None).doing(|| "making a socket".to_owned())?;
        let address = SocketAddrUnix::new(path).doing(on("naming a socket", path))?;
        bind(&socket, &address).doing(on("binding a socket to", path))?;
        listen(&socket, 4).doing(on("listening at", path))?;
        let listener = crate::sys::watch(socket).doing(on("watching", path))?;
        let port = self.add_port(name, Some(cable));
        let task =
            spawn_local(accept_cables(Rc::clone(&self.fabric), port, listener, framing, name.to_owned()));
        self.tasks.push(task.abort_handle());
        Ok(())
    }

    fn add_port(&mut self, name: &str, cable: Option<&CableSpec>) -> PortId {
        let (port, delayed) = self.fabric.borrow_mut().add_port(name.to_owned(), cable);
        self.tasks.push(spawn_local(carry_delayed(Rc::clone(&self.fabric), port, delayed)).abort_handle());
        port
    }

    /// Connects a tap interface of the host, and leaves DHCP to servers behind it.
    pub fn connect_tap(&mut self, name: &str) -> Result<()> {
        let doing = || format!("opening the tap interface {name}");
        let tap = crate::sys::watch(crate::sys::open_tap(name).doing(doing)?).doing(doing)?;
        let port = self.add_port(name, None);
        self.fabric.borrow_mut().leave_dhcp_to_others();
        self.tap = Some(Cable::plug(&self.fabric, port, Rc::new(tap), Framing::Tap, name));
        Ok(())
    }

    /// The name of each port, whether a machine is plugged in, and the frame counters.
    pub fn stats(&self) -> Vec<(String, bool, PortStats)> {
        self.fabric.borrow().stats().map(|(name, plugged, stats)| (name.to_owned(), plugged, stats)).collect()
    }

    /// Adds a fault to a machine's link, in place of one of the same kind.
    pub fn add_fault(&self, machine: &str, fault: Fault) {
        self.fabric.borrow_mut().add_fault(machine, fault);
    }

    /// Returns whether the machine has this cable.
    pub fn set_carrier(&self, machine: &str, cable: usize, on: bool) -> bool {
        self.fabric.borrow_mut().set_carrier(machine, cable, on).is_some()
    }

    /// Repairs a machine's link, except for unplugged cables.
    pub fn clear_faults(&self, machine: &str) {
        self.fabric.borrow_mut().clear_faults(machine);
    }

    /// The faults of a machine's link.
    pub fn faults(&self, machine: &str) -> Vec<Fault> {
        self.fabric.borrow().faults(machine)
    }

    /// Partitions the network, and ends an earlier partition. Machines outside all groups reach every machine.
    pub fn partition(&self, groups: &[Vec<String>]) {
        self.fabric.borrow_mut().partition(groups);
    }

    /// The machine that has an address now.
    pub fn machine_at(&self, address: IpAddr) -> Option<String> {
        self.fabric.borrow().machine_at(address).map(str::to_owned)
    }

    pub(crate) fn fabric(&self) -> Rc<RefCell<Fabric>> {
        Rc::clone(&self.fabric)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.fabric.borrow_mut().flush_capture();
    }
}

/// Delivers the frames of a slow link.
async fn carry_delayed(fabric: Rc<RefCell<Fabric>>, port: PortId, mut delayed: Receiver<Delayed>) {
    while let Some(Delayed { until, frame }) = delayed.recv().await {
        tokio::time::sleep_until(until).await;
        fabric.borrow_mut().carry(port, &frame);
    }
}

/// Accepts the cables of one port. A new cable replaces the old one.
async fn accept_cables(
    fabric: Rc<RefCell<Fabric>>,
    port: PortId,
    listener: AsyncFd<OwnedFd>,
    framing: Framing,
    name: String,
) {
    let mut current: Option<Cable> = None;
    loop {
        let Ok(mut ready) = listener.readable().await else { return };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let accepted = ready.try_io(|listener| Ok(accept_with(listener.get_ref(), flags)?));
        match accepted {
            Err(_would_block) => {}
            Ok(Ok(socket)) => match crate::sys::watch(socket) {
                Ok(socket) => {
                    tracing::debug!(machine = name, "cable plugged in");
                    drop(current.take());
                    current = Some(Cable::plug(&fabric, port, Rc::new(socket), framing, &name));
                }
                Err(error) => tracing::warn!(machine = name, %error, "cable refused"),
            },
            Ok(Err(error)) => {
                // Probably out of descriptors: retry, but not in a busy loop.
                tracing::warn!(machine = name, %error, "cable not accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// A plugged cable and its two tasks. Dropping it unplugs the cable.
#[derive(Debug)]
struct Cable {
    fabric: Rc<RefCell<Fabric>>,
    port: PortId,
    socket: Rc<AsyncFd<OwnedFd>>,
    tasks: [AbortHandle; 2],
}

impl Cable {
    fn plug(
        fabric: &Rc<RefCell<Fabric>>,
        port: PortId,
        socket: Rc<AsyncFd<OwnedFd>>,
        framing: Framing,
        name: &str,
    ) -> Self {
        let backlog = fabric.borrow_mut().plug(port, Rc::clone(&socket), framing);
        let reads = read_frames(Rc::clone(fabric), port, Rc::clone(&socket), framing, name.to_owned());
        let writes = flush_backlog(Rc::clone(fabric), port, Rc::clone(&socket), backlog);
        let tasks = [spawn_local(reads).abort_handle(), spawn_local(writes).abort_handle()];
        Cable { fabric: Rc::clone(fabric), port, socket, tasks }
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.fabric.borrow_mut().unplug(self.port, &self.socket);
    }
}

async fn read_frames(
    fabric: Rc<RefCell<Fabric>>,
    port: PortId,
    socket: Rc<AsyncFd<OwnedFd>>,
    framing: Framing,
    name: String,
) {
    let mut reader = FrameReader::new(framing);
    let ended = 'cable: loop {
        let mut ready = match socket.readable().await {
            Ok(ready) => ready,
            Err(error) => break Err(error),
        };
        for _ in 0..BURST {
            let read = ready.try_io(|socket| {
                reader.read(socket.get_ref(), |frame| fabric.borrow_mut().forward(port, frame))
            });
            match read {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => break 'cable Ok(()),
                Ok(Err(error)) => break 'cable Err(error),
                Err(_would_block) => break,
            }
        }
        tokio::task::yield_now().await;
    };
    match ended {
        Err(error) if error.kind() != io::ErrorKind::ConnectionReset => {
            tracing::warn!(machine = name, %error, "cable broken");
        }
        _ => tracing::debug!(machine = name, "cable taken out"),
    }
    fabric.borrow_mut().unplug(port, &socket);
}

async fn flush_backlog(
    fabric: Rc<RefCell<Fabric>>,
    port: PortId,
    socket: Rc<AsyncFd<OwnedFd>>,
    backlog: Rc<Notify>,
) {
    loop {
        backlog.notified().await;
        loop {
            let Ok(mut ready) = socket.writable().await else { return };
            let flushed = ready.try_io(|_| match fabric.borrow_mut().wire(port, &socket) {
                Some(wire) => wire.flush(),
                None => Ok(()),
            });
            match flushed {
                Ok(Ok(())) => break,
                // `read_frames` sees the same error and unplugs.
                Ok(Err(_broken)) => return,
                Err(_would_block) => {}
            }
        }
    }
}
