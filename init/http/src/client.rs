//! A connection to one server, with or without TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::HOST;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use machine_config::host::bare_host;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

pub type Body = UnsyncBoxBody<Bytes, io::Error>;

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

#[derive(Debug, thiserror::Error)]
#[error("{doing} {target}: {cause}")]
pub struct HttpError {
    pub doing: &'static str,
    pub target: String,
    pub cause: io::Error,
}

#[derive(Debug, Clone)]
pub struct Server {
    /// `HOST:PORT`.
    pub address: String,
    /// With the name or address in the server's certificate.
    pub tls: Option<(String, Arc<ClientConfig>)>,
    /// For each step: connecting, the TLS handshake, and a request with its response.
    pub timeout: Duration,
}

#[derive(Debug)]
pub struct Connection {
    server: Server,
    sender: SendRequest<Body>,
}

impl Server {
    pub async fn connect(&self) -> Result<Connection, HttpError> {
        self.over(Box::new(self.dial().await?)).await
    }

    pub async fn dial(&self) -> Result<TcpStream, HttpError> {
        self.step("connecting to", TcpStream::connect(&self.address)).await
    }

    pub async fn over(&self, mut stream: Box<dyn Stream>) -> Result<Connection, HttpError> {
        let handshake = async {
            if let Some((name, config)) = &self.tls {
                let name = ServerName::try_from(bare_host(name).to_owned()).map_err(io::Error::other)?;
                stream = Box::new(TlsConnector::from(Arc::clone(config)).connect(name, stream).await?);
            }
            // As curl sends them. Some metadata services and the etcd agents of earlier releases depend on the case.
            http1::Builder::new()
                .title_case_headers(true)
                .handshake(TokioIo::new(stream))
                .await
                .map_err(with_cause)
        };
        let (sender, connection) = self.step("connecting to", handshake).await?;
        // If the connection fails, the next request reports it.
        tokio::spawn(connection.with_upgrades());
        Ok(Connection { server: self.clone(), sender })
    }

    /// Adds the timeout and the server's address to `work`.
    pub async fn step<T>(
        &self,
        doing: &'static str,
        work: impl Future<Output = io::Result<T>>,
    ) -> Result<T, HttpError> {
        let outcome =
            timeout(self.timeout, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        outcome.map_err(|cause| HttpError { doing, target: self.address.clone(), cause })
    }
}

impl Connection {
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// Sends a request, and reads a response of at most `limit` bytes.
    pub async fn fetch(
        &mut self,
        request: Builder,
        bytes: Vec<u8>,
        limit: usize,
    ) -> Result<(StatusCode, Bytes), HttpError> {
        let server = self.server.clone();
        let exchange = async {
            let response = self.send(request.body(body(bytes)).map_err(io::Error::other)?).await?;
            Ok((response.status(), read(response.into_body(), limit).await?))
        };
        server.step("asking", exchange).await
    }

    /// Returns with the head of the response. The caller needs a timeout of its own.
    pub async fn send(&mut self, mut request: Request<Body>) -> io::Result<Response<Incoming>> {
        let default_port = if self.server.tls.is_some() { ":443" } else { ":80" };
        let host = self.server.address.trim_end_matches(default_port).parse().map_err(io::Error::other)?;
        request.headers_mut().entry(HOST).or_insert(host);
        self.sender.ready().await.map_err(with_cause)?;
        self.sender.send_request(request).await.map_err(with_cause)
    }
}

pub fn body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

pub async fn read(body: Incoming, limit: usize) -> io::Result<Bytes> {
    Ok(Limited::new(body, limit).collect().await.map_err(io::Error::other)?.to_bytes())
}

/// hyper's own text leaves out the cause, such as a TLS alert for an expired certificate.
fn with_cause(error: hyper::Error) -> io::Error {
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
    io::Error::other(format!("{error}{}", cause.unwrap_or_default()))
}
