//! The gateway's TCP/IP stack (smoltcp): answers ping and carries TCP connections from the host into the lab.
//!
//! Datagram services are answered earlier, in `crate::services`.

mod balancer;
mod device;
mod forward;
mod relay;
mod stack;

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use tokio::net::TcpListener;
use tokio::sync::mpsc::channel;
use tokio::task::{AbortHandle, spawn_local};

use crate::error::{Doing, Result};
use crate::switch::{Fabric, Switch};
use crate::{HostService, Protocol};
use stack::Stack;

/// The gateway. Dropping it closes all forwards.
#[derive(Debug)]
pub struct Gateway {
    fabric: Rc<RefCell<Fabric>>,
    stack: Rc<RefCell<Stack>>,
    tasks: RefCell<Vec<AbortHandle>>,
}

impl Gateway {
    /// Starts the stack on the switch's built-in port. Must be called on a `LocalSet`.
    pub fn new(switch: &Switch) -> Self {
        let stack = Rc::new(RefCell::new(Stack::new(switch.fabric())));
        let tasks = vec![spawn_local(stack::run(Rc::clone(&stack))).abort_handle()];
        Gateway { fabric: switch.fabric(), stack, tasks: RefCell::new(tasks) }
    }

    /// Forwards a free port of the host's loopback to `target`, and returns the port's address.
    pub async fn forward(&self, target: SocketAddr) -> Result<SocketAddr> {
        self.forward_by(move || target).await
    }

    async fn forward_by(&self, choose: impl Fn() -> SocketAddr + 'static) -> Result<SocketAddr> {
        let target = choose();
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listener = TcpListener::bind(any).await.doing(|| format!("opening a port for {target}"))?;
        let address = listener.local_addr().doing(|| format!("opening a port for {target}"))?;
        let task = spawn_local(forward::forward(listener, choose, Rc::clone(&self.stack)));
        self.tasks.borrow_mut().push(task.abort_handle());
        Ok(address)
    }

    /// Makes a service of the host available to machines, on a port of the gateway.
    pub fn publish(&self, service: &HostService) {
        let HostService { port, address, protocol } = *service;
        if protocol == Protocol::Udp {
            let (sender, datagrams) = channel(relay::QUEUE);
            self.fabric.borrow_mut().add_relay(port, sender);
            let task = spawn_local(relay::relay(port, address, datagrams, Rc::clone(&self.fabric)));
            self.tasks.borrow_mut().push(task.abort_handle());
            return;
        }
        self.publish_by(port, move |_| Some(address));
    }

    fn publish_by(&self, port: u16, choose: impl Fn(Option<IpAddr>) -> Option<SocketAddr> + Clone + 'static) {
        for _ in 0..forward::LISTENERS {
            let task = spawn_local(forward::publish(port, choose.clone(), Rc::clone(&self.stack)));
            self.tasks.borrow_mut().push(task.abort_handle());
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.tasks.borrow().iter().for_each(AbortHandle::abort);
    }
}
