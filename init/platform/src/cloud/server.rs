//! The HTTP client of a metadata service.

use std::net::{Ipv4Addr, SocketAddrV4};

use hyper::{Method, Request, StatusCode};
use runtime::http::{Url, exchange, url};
use serde::de::DeserializeOwned;

/// Replaces all addresses of the platform. Labs name their mock with it.
const ARGUMENT: &str = "slipway.metadata=";
const USUAL: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(169, 254, 169, 254), 80);
const AZURE_HOST: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(168, 63, 129, 16), 80);

#[derive(Debug, Clone)]
pub struct Server {
    url: Url,
    headers: Vec<(&'static str, String)>,
}

impl Server {
    /// A wrong argument is an error, so that a test never falls back to the real address.
    pub fn from_cmdline(cmdline: &str) -> Result<Self, String> {
        let url = match cmdline.split_ascii_whitespace().find_map(|word| word.strip_prefix(ARGUMENT)) {
            Some(text) => {
                url(text).ok_or_else(|| format!("{ARGUMENT}{text} is not http://ADDRESS[:PORT]/PATH"))?
            }
            None => Url { server: USUAL, path: String::new() },
        };
        Ok(Self { url, headers: Vec::new() })
    }

    pub fn address(&self) -> SocketAddrV4 {
        self.url.server
    }

    /// Azure's WireServer.
    pub fn azure_host(&self) -> Self {
        let mut host = self.with("x-ms-version", "2012-11-30").with("x-ms-agent-name", "slipway");
        if host.url.server == USUAL {
            host.url.server = AZURE_HOST;
        }
        host
    }

    pub(super) fn with(&self, header: &'static str, value: &str) -> Self {
        let mut server = self.clone();
        server.headers.push((header, value.to_owned()));
        server
    }

    /// None if there is no such document.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<Option<Vec<u8>>, String> {
        let request =
            Request::builder().method(method).uri(format!("{}{path}", self.url.path.trim_end_matches('/')));
        let request =
            self.headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
        match exchange(self.url.server, request, body.into_bytes())
            .await
            .map_err(|error| error.to_string())?
        {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (status, body) if status.is_success() => Ok(Some(body)),
            (status, _) => Err(format!("asking {} for {path}: {status}", self.url.server)),
        }
    }

    pub(super) async fn bytes(&self, path: &str) -> Result<Vec<u8>, String> {
        self.send(Method::GET, path, String::new()).await.map(Option::unwrap_or_default)
    }

    /// An empty answer is an error, because a Node keeps its first `providerID` for good.
    pub(super) async fn text(&self, path: &str) -> Result<String, String> {
        let text = String::from_utf8_lossy(&self.bytes(path).await?).trim().to_owned();
        Some(text).filter(|text| !text.is_empty()).ok_or_else(|| format!("{} has no {path}", self.url.server))
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        serde_json::from_slice(self.text(path).await?.as_bytes())
            .map_err(|error| format!("reading {path}: {error}"))
    }
}
