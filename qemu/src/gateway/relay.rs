//! Relays datagrams between machines and a service of the host. Each client has a socket, so the service can tell them apart.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::services::{Client, Datagram};
use crate::switch::Fabric;

/// Datagrams that wait for the service.
pub(super) const QUEUE: usize = 256;
/// A client without replies in this time loses its socket.
const IDLE: Duration = Duration::from_secs(60);
const CLIENTS_MAX: usize = 256;
/// Larger than a machine's NIC can receive.
const DATAGRAM_MAX: usize = 2048;

pub(super) async fn relay(
    port: u16,
    service: SocketAddr,
    mut datagrams: Receiver<Datagram>,
    fabric: Rc<RefCell<Fabric>>,
) {
    let mut clients: HashMap<Client, Rc<UdpSocket>> = HashMap::new();
    let mut receivers = JoinSet::new();
    loop {
        let Datagram { client, payload, .. } = tokio::select! {
            Some(datagram) = datagrams.recv() => datagram,
            Some(idle) = receivers.join_next() => {
                idle.ok().and_then(|client| clients.remove(&client));
                continue;
            }
            else => return,
        };
        let socket = match clients.get(&client) {
            Some(socket) => Rc::clone(socket),
            None if clients.len() >= CLIENTS_MAX => continue,
            None => match connect(service).await {
                Ok(socket) => {
                    let socket = Rc::new(socket);
                    receivers.spawn_local(receive(Rc::clone(&socket), client, port, Rc::clone(&fabric)));
                    clients.insert(client, Rc::clone(&socket));
                    socket
                }
                Err(error) => {
                    tracing::warn!(%service, %error, "service of the host not reached");
                    continue;
                }
            },
        };
        if let Err(error) = socket.send(&payload).await {
            tracing::warn!(%service, %error, "datagram not relayed");
        }
    }
}

async fn connect(service: SocketAddr) -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect(service).await?;
    Ok(socket)
}

/// Relays replies until there are none for a while.
async fn receive(socket: Rc<UdpSocket>, client: Client, port: u16, fabric: Rc<RefCell<Fabric>>) -> Client {
    let mut buffer = [0; DATAGRAM_MAX];
    while let Ok(Ok(length)) = timeout(IDLE, socket.recv(&mut buffer)).await {
        fabric.borrow_mut().send_datagram(client, port, buffer.get(..length).unwrap_or_default());
    }
    client
}
