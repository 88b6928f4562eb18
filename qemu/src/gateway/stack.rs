//! The gateway's TCP connections, and the task that polls the stack when a frame, a socket or a timer needs it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::socket::tcp::{self, State};
use smoltcp::wire::{HardwareAddress, IpCidr};
use tokio::sync::Notify;

use super::device::Port;
use crate::switch::Fabric;

/// Buffer of a connection in each direction. The round trip is a fraction of a millisecond, so this does not limit the
/// speed; it bounds the memory of many connections.
const BUFFER: usize = 128 << 10;
/// Keepalives find connections to machines that lost their power.
const KEEPALIVE_INTERVAL: smoltcp::time::Duration = smoltcp::time::Duration::from_secs(15);
/// While a machine reads nothing, smoltcp probes its window only every 60 s.
const KEEPALIVE_TIMEOUT: smoltcp::time::Duration = smoltcp::time::Duration::from_secs(75);
/// Limits the TCP handshake, and the wait for the last acknowledgement.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first dynamic port (RFC 6335).
const FIRST_PORT: u16 = 49_152;

/// Shared by the task that polls it and the connections that use it.
pub(super) struct Stack {
    interface: Interface,
    sockets: SocketSet<'static>,
    port: Port,
    frames: Rc<Notify>,
    wake: Rc<Notify>,
    started: Instant,
    next_port: u16,
}

impl std::fmt::Debug for Stack {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stack").field("port", &self.port).finish_non_exhaustive()
    }
}

impl Stack {
    pub(super) fn new(fabric: Rc<RefCell<Fabric>>) -> Self {
        let gateways = fabric.borrow().gateways();
        let frames = fabric.borrow().inbox_filled();
        let mut port = Port::new(fabric);
        let mut config = Config::new(HardwareAddress::Ip);
        config.random_seed = RandomState::new().hash_one(std::process::id());
        let mut interface = Interface::new(config, &mut port, smoltcp::time::Instant::ZERO);
        interface.update_ip_addrs(|addresses| {
            for gateway in &gateways {
                // The list has room for eight. Connections to further subnets come from the first address.
                let _ = addresses.push(IpCidr::new(gateway.addr().into(), gateway.prefix_len()));
            }
        });
        let spread = RandomState::new().hash_one(gateways) % u64::from(u16::MAX - FIRST_PORT);
        Stack {
            interface,
            sockets: SocketSet::new(Vec::new()),
            port,
            frames,
            wake: Rc::new(Notify::new()),
            started: Instant::now(),
            // Random, since machines may still remember connections of a lab that ran before.
            next_port: FIRST_PORT + u16::try_from(spread).unwrap_or_default(),
        }
    }

    /// Processes received packets and sends due ones. Returns the time until the next call.
    fn poll(&mut self) -> Option<Duration> {
        let now = smoltcp::time::Instant::from_micros(
            i64::try_from(self.started.elapsed().as_micros()).unwrap_or(i64::MAX),
        );
        self.interface.poll(now, &mut self.port, &mut self.sockets);
        self.interface.poll_delay(now, &self.sockets).map(Into::into)
    }

    fn local_port(&mut self) -> u16 {
        let port = self.next_port;
        self.next_port = port.checked_add(1).unwrap_or(FIRST_PORT);
        port
    }
}

/// Polls the stack for ever.
pub(super) async fn run(stack: Rc<RefCell<Stack>>) {
    let (frames, wake) = {
        let stack = stack.borrow();
        (Rc::clone(&stack.frames), Rc::clone(&stack.wake))
    };
    loop {
        let delay = stack.borrow_mut().poll();
        let timer = async {
            match delay {
                Some(delay) => tokio::time::sleep(delay).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = frames.notified() => {}
            () = wake.notified() => {}
            () = timer => {}
        }
    }
}

fn socket() -> tcp::Socket<'static> {
    let buffer = || tcp::SocketBuffer::new(vec![0; BUFFER]);
    let mut socket = tcp::Socket::new(buffer(), buffer());
    socket.set_keep_alive(Some(KEEPALIVE_INTERVAL));
    socket.set_timeout(Some(KEEPALIVE_TIMEOUT));
    socket.set_nagle_enabled(false);
    socket
}

/// Why a connection delivers no more data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    /// The machine closed its direction.
    Finished,
    /// The connection was reset or timed out.
    Broken,
}

/// A TCP connection with a machine. Dropping it resets the connection if it is still open.
#[derive(Debug)]
pub(super) struct Connection {
    stack: Rc<RefCell<Stack>>,
    handle: SocketHandle,
}

impl Connection {
    pub(super) fn peer(&self) -> Option<std::net::IpAddr> {
        Some(self.stack.borrow().sockets.get::<tcp::Socket>(self.handle).remote_endpoint()?.addr.into())
    }

    /// Waits for a machine to connect to a port of the gateway.
    pub(super) async fn accept(stack: &Rc<RefCell<Stack>>, port: u16) -> Result<Self, Ended> {
        let mut socket = socket();
        socket.listen(port).map_err(|_| Ended::Broken)?;
        let handle = stack.borrow_mut().sockets.add(socket);
        let connection = Connection { stack: Rc::clone(stack), handle };
        connection.established().await.map(|()| connection)
    }

    /// Connects to a machine.
    pub(super) async fn open(stack: &Rc<RefCell<Stack>>, target: SocketAddr) -> Result<Self, Ended> {
        let connection = {
            let mut inner = stack.borrow_mut();
            let port = inner.local_port();
            let handle = inner.sockets.add(socket());
            let Stack { interface, sockets, .. } = &mut *inner;
            let socket = sockets.get_mut::<tcp::Socket>(handle);
            let started = socket.connect(interface.context(), (target.ip(), target.port()), port);
            let connection = Connection { stack: Rc::clone(stack), handle };
            if let Err(error) = started {
                drop(inner);
                tracing::debug!(%target, %error, "connection not possible");
                return Err(Ended::Broken);
            }
            connection
        };
        connection.wake();
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, connection.established()).await {
            Ok(result) => result.map(|()| connection),
            Err(_elapsed) => Err(Ended::Broken),
        }
    }

    async fn established(&self) -> Result<(), Ended> {
        poll_fn(|context| {
            self.with(|socket| match socket.state() {
                State::Closed => Poll::Ready(Err(Ended::Broken)),
                State::SynSent | State::SynReceived | State::Listen => {
                    socket.register_send_waker(context.waker());
                    Poll::Pending
                }
                _ => Poll::Ready(Ok(())),
            })
        })
        .await
    }

    /// Waits for room in the send buffer.
    pub(super) async fn room(&self) -> Result<(), Ended> {
        poll_fn(|context| {
            self.with(|socket| {
                if !socket.may_send() {
                    Poll::Ready(Err(Ended::Broken))
                } else if socket.can_send() {
                    Poll::Ready(Ok(()))
                } else {
                    socket.register_send_waker(context.waker());
                    Poll::Pending
                }
            })
        })
        .await
    }

    /// Waits until the machine accepts no more data.
    pub(super) async fn gone(&self) {
        poll_fn(|context| {
            self.with(|socket| {
                if socket.may_send() {
                    socket.register_send_waker(context.waker());
                    Poll::Pending
                } else {
                    Poll::Ready(())
                }
            })
        })
        .await;
    }

    /// Waits for data in the receive buffer.
    pub(super) async fn data(&self) -> Result<(), Ended> {
        poll_fn(|context| {
            self.with(|socket| {
                if socket.can_recv() {
                    Poll::Ready(Ok(()))
                } else if socket.may_recv() {
                    socket.register_recv_waker(context.waker());
                    Poll::Pending
                } else if socket.state() == State::Closed {
                    Poll::Ready(Err(Ended::Broken))
                } else {
                    Poll::Ready(Err(Ended::Finished))
                }
            })
        })
        .await
    }

    /// Lets `fill` write into the send buffer. `fill` returns the number of bytes that it wrote.
    pub(super) fn send<R>(&self, fill: impl FnOnce(&mut [u8]) -> (usize, R)) -> Result<R, Ended> {
        let result = self.with(|socket| socket.send(fill)).map_err(|_| Ended::Broken);
        self.wake();
        result
    }

    /// Lets `take` read from the receive buffer. `take` returns the number of bytes that it consumed.
    pub(super) fn receive<R>(&self, take: impl FnOnce(&[u8]) -> (usize, R)) -> Result<R, Ended> {
        let result = self.with(|socket| socket.recv(|bytes| take(bytes))).map_err(|_| Ended::Finished);
        self.wake();
        result
    }

    /// Closes the sending direction.
    pub(super) fn finish(&self) {
        self.with(tcp::Socket::close);
        self.wake();
    }

    /// Waits until both directions are closed.
    pub(super) async fn closed(&self) {
        let over = poll_fn(|context| {
            self.with(|socket| match socket.state() {
                State::Closed | State::TimeWait => Poll::Ready(()),
                _ => {
                    socket.register_recv_waker(context.waker());
                    Poll::Pending
                }
            })
        });
        if tokio::time::timeout(HANDSHAKE_TIMEOUT, over).await.is_ok() {
            // smoltcp delays the last acknowledgement.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn with<R>(&self, act: impl FnOnce(&mut tcp::Socket<'static>) -> R) -> R {
        act(self.stack.borrow_mut().sockets.get_mut(self.handle))
    }

    fn wake(&self) {
        self.stack.borrow().wake.notify_one();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The reset is sent by the next poll, which must still find the socket.
        self.with(tcp::Socket::abort);
        let mut stack = self.stack.borrow_mut();
        stack.poll();
        stack.sockets.remove(self.handle);
    }
}
