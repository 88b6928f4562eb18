//! The HTTP client: one request per connection, with limits for time and size.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// For a request and its response.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Largest encrypted config.
const CONFIG_MAX: usize = 260 * 1024;
const HTTP_PORT: u16 = 80;

/// An HTTP address without a name: there is no DNS before the machine has a config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub server: SocketAddrV4,
    pub path: String,
}

impl Url {
    /// Another resource of the server.
    pub fn with_path(&self, path: &str) -> Self {
        Self { path: path.to_owned(), ..self.clone() }
    }
}

pub fn url(text: &str) -> Option<Url> {
    let rest = text.strip_prefix("http://")?;
    let (host, path) = rest.split_once('/')?;
    let server = match host.parse() {
        Ok(server) => server,
        Err(_) => SocketAddrV4::new(host.parse::<Ipv4Addr>().ok()?, HTTP_PORT),
    };
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain.then(|| Url { server, path: format!("/{path}") })
}

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("connecting to {server}: {source}")]
    Connect { server: String, source: io::Error },
    #[error("{0} does not answer")]
    Timeout(String),
    #[error("asking {server}: {why}")]
    Http { server: String, why: String },
}

pub async fn exchange(
    server: SocketAddrV4,
    request: Builder,
    body: Vec<u8>,
) -> Result<(StatusCode, Vec<u8>), ClientError> {
    let failed = |why: String| ClientError::Http { server: server.to_string(), why };
    let exchange = async {
        let stream = TcpStream::connect(server)
            .await
            .map_err(|source| ClientError::Connect { server: server.to_string(), source })?;
        // As curl sends them, because not every server ignores the case of headers or a default port.
        let handshake = http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.map_err(|error| failed(error.to_string()))?;
        // An error shows in the response.
        tokio::spawn(connection);
        let message = request
            .header(HOST, server.to_string().trim_end_matches(":80"))
            .body(Full::new(Bytes::from(body)));
        let message = message.map_err(|error| failed(error.to_string()))?;
        let (head, body) =
            sender.send_request(message).await.map_err(|error| failed(error.to_string()))?.into_parts();
        let body = Limited::new(body, CONFIG_MAX).collect().await;
        Ok((head.status, body.map_err(|error| failed(error.to_string()))?.to_bytes().to_vec()))
    };
    timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err(ClientError::Timeout(server.to_string())))
}
