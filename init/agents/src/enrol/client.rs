//! The HTTP client: one request per connection, with limits for time and size.

use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::arguments::Url;

/// For a request and its response.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Largest encrypted config.
const CONFIG_MAX: usize = 260 * 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("connecting to {server}: {source}")]
    Connect { server: String, source: io::Error },
    #[error("{0} does not answer")]
    Timeout(String),
    #[error("asking {server}: {why}")]
    Http { server: String, why: String },
    #[error("{0} has no config for this machine: add its MAC address, UUID or serial number to cluster.toml")]
    Unknown(String),
}

#[derive(Debug)]
pub(super) enum Reply {
    /// The operator has not approved the code, or not chosen a disk yet.
    Waiting,
    /// The encrypted config or disk.
    Sealed(Vec<u8>),
}

pub(super) async fn request(url: &Url, request: &impl Serialize) -> Result<Reply, ClientError> {
    let failed = |why: String| ClientError::Http { server: url.server.to_string(), why };
    let body = serde_json::to_vec(request).map_err(|error| failed(error.to_string()))?;
    match exchange(url.server, Request::post(&url.path).header(CONTENT_TYPE, "application/json"), body)
        .await?
    {
        (StatusCode::ACCEPTED, _) => Ok(Reply::Waiting),
        (StatusCode::OK, body) => Ok(Reply::Sealed(body)),
        (StatusCode::NOT_FOUND, _) => Err(ClientError::Unknown(url.server.to_string())),
        (status, _) => Err(failed(format!("status {status}"))),
    }
}

pub(crate) async fn exchange(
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
