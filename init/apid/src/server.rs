//! Accepts connections: mutual TLS, then HTTP/1.1. Each connection is a task; all run on one thread.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use node_api::Role;
use node_api::limits::{
    CONNECTION_AGE_MAX, CONNECTIONS_MAX, CONNECTIONS_PER_CLIENT_MAX, HANDSHAKE_WITHIN, HANDSHAKES_MAX,
    HEADER_BYTES_MAX, STALLED_WITHIN,
};
use node_sys::tcp;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use trust::pki::CertInfo;

use super::answer::{Api, Client};
use super::client_limits::ClientLimits;

/// Pause after a failed accept, for example without free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const HEADERS_MAX: usize = 64;

pub async fn serve(listener: TcpListener, config: Arc<ServerConfig>, api: Arc<Api>) {
    let acceptor = TlsAcceptor::from(config);
    let limits = ClientLimits::new(CONNECTIONS_MAX, CONNECTIONS_PER_CLIENT_MAX);
    // Oldest first. Connections without a certificate can only displace each other.
    let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "accepting a connection");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        handshakes.retain(|handshake| !handshake.is_finished());
        if handshakes.len() >= HANDSHAKES_MAX
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
        }
        let handshake = tokio::spawn(connect(stream, acceptor.clone(), Arc::clone(&api), limits.clone()));
        handshakes.push_back(handshake.abort_handle());
    }
}

async fn connect(stream: TcpStream, acceptor: TlsAcceptor, api: Arc<Api>, limits: ClientLimits) {
    // A socket without these options still works.
    let _ = stream.set_nodelay(true);
    let _ = tcp::set_send_timeout(&stream, STALLED_WITHIN);
    // Failed handshakes are not logged: port scans would fill the log.
    let Ok(Ok(stream)) = timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await else { return };
    let client = client(&stream);
    match limits.acquire(&client.name) {
        Ok(permit) => {
            tokio::spawn(async move {
                let _ = timeout(CONNECTION_AGE_MAX, serve_requests(stream, api, client)).await;
                drop(permit);
            });
        }
        Err(_) => tracing::warn!(client = client.name, "too many connections"),
    }
}

async fn serve_requests(stream: TlsStream<TcpStream>, api: Arc<Api>, client: Client) {
    let client = Arc::new(client);
    let service = service_fn(move |request: Request<Incoming>| {
        let (api, client) = (Arc::clone(&api), Arc::clone(&client));
        async move { Ok::<_, Infallible>(api.answer(request, &client).await) }
    });
    // Errors are the client's: it disconnected or sent invalid HTTP.
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(STALLED_WITHIN)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

/// Name and role from the certificate, which rustls has verified.
fn client(stream: &TlsStream<TcpStream>) -> Client {
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let peer = stream.get_ref().0.peer_addr();
    let address = peer.map(|peer| peer.ip().to_canonical().to_string()).unwrap_or_default();
    match certificate.map(|certificate| CertInfo::from_der(certificate)) {
        Some(Ok(info)) => Client {
            role: Role::of_organizations(info.organizations.iter().map(String::as_str)),
            name: info.common_name,
            certificate: info.serial.replace(':', ""),
            address,
        },
        Some(Err(_)) | None => Client { address, ..Client::default() },
    }
}
