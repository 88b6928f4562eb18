//! Small servers on a TCP port, until the port's real service starts.

use std::io;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;

/// Further clients wait in the kernel's queue.
const CLIENTS_MAX: usize = 64;
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// Runs `converse` for each client, for at most `limit`. Returns when a conversation ends with true.
pub async fn accept<'a>(
    listener: &TcpListener,
    limit: Duration,
    converse: &dyn Fn(TcpStream) -> LocalBoxFuture<'a, io::Result<bool>>,
) {
    let answer = async |client: io::Result<_>| {
        let Ok((client, _)) = client else {
            sleep(ERROR_PAUSE).await;
            return false;
        };
        // An error means that the client has left.
        matches!(timeout(limit, converse(client)).await, Ok(Ok(true)))
    };
    let clients = stream::poll_fn(|task| listener.poll_accept(task).map(Some));
    clients.map(answer).buffer_unordered(CLIENTS_MAX).any(std::future::ready).await;
}

type Reply<'a> = LocalBoxFuture<'a, (StatusCode, Vec<u8>)>;

/// Answers one request, and closes the connection.
pub async fn answer<'a>(
    client: TlsStream<TcpStream>,
    reply: &dyn Fn(Request<Incoming>) -> Reply<'a>,
) -> io::Result<()> {
    let service = service_fn(|request| async {
        let (status, bytes) = reply(request).await;
        Response::builder().status(status).body(crate::body(bytes))
    });
    http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(client), service)
        .await
        .map_err(io::Error::other)
}
