//! Plain HTTP requests of a machine without a config: to `slipway serve`, and to metadata services.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use hyper::StatusCode;
use hyper::http::request::Builder;
use node_http::{HttpError, Server};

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

pub async fn exchange(
    server: SocketAddrV4,
    request: Builder,
    body: Vec<u8>,
) -> Result<(StatusCode, Vec<u8>), HttpError> {
    let server = Server { address: server.to_string(), tls: None, timeout: TIMEOUT };
    let (status, body) = server.connect().await?.fetch(request, body, CONFIG_MAX).await?;
    Ok((status, body.into()))
}
