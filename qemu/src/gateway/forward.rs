//! TCP forwards from the host into the lab, and from the gateway's address to a service on the host.
//!
//! Each direction closes by itself, so half-closed connections work. A reset on one side becomes a reset on the other.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, spawn_local};

use super::stack::{Connection, Ended, Stack};

/// Concurrent connections of one forward. Each has 256 KiB of buffers.
const CONNECTION_LIMIT: usize = 512;

const SILENCE: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sockets that listen on a published port. Each accepts one connection at a time, and further ones are reset.
pub(super) const LISTENERS: usize = 16;

/// Accepts connections until the task is aborted, which closes them too.
pub(super) async fn forward(
    listener: TcpListener,
    choose: impl Fn() -> SocketAddr,
    stack: Rc<RefCell<Stack>>,
) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let target = choose();
        match accepted {
            Ok((client, _)) if connections.len() >= CONNECTION_LIMIT => {
                tracing::warn!(%target, "too many connections");
                reset(&client);
            }
            Ok((client, _)) => {
                let stack = Rc::clone(&stack);
                connections.spawn_local(async move { serve(client, target, &stack).await });
            }
            Err(error) => {
                tracing::warn!(%target, %error, "connection not accepted");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Accepts connections to a port of the gateway, and connects each with the host's port that `choose` has for the client.
/// Without one, the client gets no answer.
pub(super) async fn publish(
    port: u16,
    choose: impl Fn(Option<IpAddr>) -> Option<SocketAddr>,
    stack: Rc<RefCell<Stack>>,
) {
    let mut connections = JoinSet::new();
    loop {
        let Ok(connection) = Connection::accept(&stack, port).await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        if connections.len() >= CONNECTION_LIMIT / LISTENERS {
            connections.join_next().await;
        }
        let service = choose(connection.peer());
        connections.spawn_local(async move {
            let Some(service) = service else { return tokio::time::sleep(SILENCE).await };
            match TcpStream::connect(service).await {
                Ok(client) => copy(client, connection).await,
                Err(error) => tracing::warn!(%service, %error, "service of the host not reached"),
            }
        });
    }
}

async fn serve(client: TcpStream, target: SocketAddr, stack: &Rc<RefCell<Stack>>) {
    match Connection::open(stack, target).await {
        Ok(connection) => copy(client, connection).await,
        Err(_) => reset(&client),
    }
}

/// Copies bytes both ways until both directions are closed.
async fn copy(mut client: TcpStream, connection: Connection) {
    // Latency matters more than full segments on a loopback socket.
    let _ = client.set_nodelay(true);
    let (reader, mut writer) = client.split();
    let both =
        async { tokio::try_join!(to_machine(&reader, &connection), to_host(&mut writer, &connection)) };
    match both.await {
        Ok(_) => {
            drop(client);
            spawn_local(async move { connection.closed().await });
        }
        Err(_broken) => reset(&client),
    }
}

/// Makes the client see a reset when its socket is dropped.
fn reset(client: &TcpStream) {
    let _ = client.set_zero_linger();
}

async fn to_machine(reader: &ReadHalf<'_>, connection: &Connection) -> Result<(), Ended> {
    loop {
        connection.room().await?;
        tokio::select! {
            ready = reader.readable() => ready.map_err(|_| Ended::Broken)?,
            () = connection.gone() => return Err(Ended::Broken),
        }
        let read = connection.send(|room| match reader.try_read(room) {
            Ok(count) => (count, Ok(count)),
            Err(error) => (0, Err(error)),
        })?;
        match read {
            Ok(0) => {
                connection.finish();
                return Ok(());
            }
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => return Err(Ended::Broken),
        }
    }
}

async fn to_host(writer: &mut WriteHalf<'_>, connection: &Connection) -> Result<(), Ended> {
    loop {
        match connection.data().await {
            Ok(()) => {}
            Err(Ended::Finished) => return writer.shutdown().await.map_err(|_| Ended::Broken),
            Err(Ended::Broken) => return Err(Ended::Broken),
        }
        writer.writable().await.map_err(|_| Ended::Broken)?;
        let written = connection.receive(|bytes| match writer.try_write(bytes) {
            Ok(count) => (count, Ok(())),
            Err(error) => (0, Err(error)),
        });
        match written {
            Ok(Err(error)) if error.kind() != io::ErrorKind::WouldBlock => return Err(Ended::Broken),
            _ => {}
        }
    }
}
