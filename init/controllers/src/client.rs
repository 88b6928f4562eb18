//! A small client for this machine's own API server: HTTP/1.1 over TLS, one connection.

use std::fmt::Write as _;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use machine_config::host::url_host;
use machine_config::pem::Secret;
use node_common::paths;
use node_tls::{Identity, TlsError, client_config};
use rustls::pki_types::ServerName;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::objects::Object;
use super::replies::{Found, List, Metadata};

const SERVER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 6443);
/// Deadline for a request, including its response.
const DEADLINE: Duration = Duration::from_secs(10);
/// Longest response that is parsed.
const RESPONSE_MAX: usize = 8 * 1024 * 1024;
/// Objects in one response.
const PAGE: u32 = 500;
/// The field manager of server-side apply.
pub(super) const FIELD_MANAGER: &str = "slipway";

const JSON: &str = "application/json";
/// A list without the objects' spec and status.
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const OBJECT_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
/// A list as `kubectl get` prints it: a short row per object.
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("connecting to {0}: {1}")]
    Connect(String, io::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{request}: {source}")]
    Http { request: String, source: hyper::Error },
    #[error("{0}: no response in time")]
    Timeout(String),
    #[error("{0}: the response has more than {RESPONSE_MAX} bytes")]
    TooLong(String),
    #[error("{request}: {why}")]
    Malformed { request: String, why: String },
    #[error("{request}: {status}: {message}")]
    Refused { request: String, status: StatusCode, message: String },
}

#[derive(Debug)]
pub enum Credentials {
    Certificate(Identity),
    Token(Secret),
}

#[derive(Debug)]
pub struct Api {
    server: String,
    token: Option<Secret>,
    sender: SendRequest<Full<Bytes>>,
}

impl Api {
    /// Opens a connection with the agent's current certificate, if the API server is ready. Before, it refuses every
    /// request, because it has not read its permissions yet.
    pub async fn connect() -> Result<Self, ApiError> {
        let pki = |name: &str| PathBuf::from(paths::PKI).join(name);
        let identity = Identity::load(&pki("cluster-agent.crt"), &pki("cluster-agent.key"))?;
        Self::connect_to(&SERVER.ip().to_string(), SERVER.port(), Credentials::Certificate(identity)).await
    }

    pub async fn connect_to(host: &str, port: u16, credentials: Credentials) -> Result<Self, ApiError> {
        let (identity, token) = match credentials {
            Credentials::Certificate(identity) => (Some(identity), None),
            Credentials::Token(token) => (None, Some(token)),
        };
        let config = client_config(&PathBuf::from(paths::PKI).join("kubernetes-ca.crt"), identity)?;
        let name = ServerName::try_from(host.to_owned()).map_err(|_| TlsError::Name(host.to_owned()))?;
        let server = format!("{}:{port}", url_host(host));
        let connecting = async {
            let stream = TcpStream::connect(&server).await?;
            TlsConnector::from(Arc::new(config)).connect(name, stream).await
        };
        let stream =
            timeout(DEADLINE, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = stream.map_err(|error| ApiError::Connect(server.clone(), error))?;
        let mut api = Self { server, token, ..Self::over(stream).await? };
        api.get_text("/readyz").await?;
        Ok(api)
    }

    pub(super) async fn over<S>(stream: S) -> Result<Self, ApiError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|source| ApiError::Http { request: "handshake".to_owned(), source })?;
        // If the connection fails, the next request reports it.
        tokio::spawn(connection);
        Ok(Self { sender, server: SERVER.to_string(), token: None })
    }

    pub async fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ApiError> {
        self.request(Method::GET, path, None, JSON).await
    }

    /// Gets an object, if it exists.
    pub async fn find<T: DeserializeOwned>(&mut self, path: &str) -> Result<Option<T>, ApiError> {
        existing(self.get(path).await)
    }

    pub async fn find_metadata(&mut self, path: &str) -> Result<Option<Metadata>, ApiError> {
        existing(
            self.request(Method::GET, path, None, OBJECT_METADATA).await.map(|Found { metadata }| metadata),
        )
    }

    /// Gets a list with the metadata of its objects only.
    pub(super) async fn get_metadata(&mut self, path: &str) -> Result<List<Found>, ApiError> {
        self.request(Method::GET, path, None, METADATA).await
    }

    /// Gets the metadata of all objects in a collection, however many they are.
    pub(super) async fn list_metadata(&mut self, collection: &str) -> Result<Vec<Metadata>, ApiError> {
        let items = self.pages::<Found>(collection, PAGE, METADATA).await?;
        Ok(items.into_iter().map(|item| item.metadata).collect())
    }

    /// Gets all objects in a collection.
    pub(crate) async fn list<T: DeserializeOwned>(&mut self, collection: &str) -> Result<Vec<T>, ApiError> {
        self.pages(collection, PAGE / 5, JSON).await
    }

    async fn pages<T: DeserializeOwned>(
        &mut self,
        collection: &str,
        limit: u32,
        accept: &str,
    ) -> Result<Vec<T>, ApiError> {
        let (mut items, mut page) = (Vec::new(), String::new());
        let separator = if collection.contains('?') { '&' } else { '?' };
        loop {
            let path = format!("{collection}{separator}limit={limit}&continue={page}");
            let list: List<T> = self.request(Method::GET, &path, None, accept).await?;
            items.extend(list.items);
            page = list.metadata.next_page;
            if page.is_empty() {
                return Ok(items);
            }
        }
    }

    /// Gets a list as a table.
    pub(super) async fn get_table<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ApiError> {
        self.request(Method::GET, path, None, TABLE).await
    }

    /// Creates or updates an object by server-side apply.
    pub(super) async fn apply(&mut self, object: &Object) -> Result<Metadata, ApiError> {
        let Some(field) = object.editable else {
            return self.apply_body(&object.path, &object.body, true).await;
        };
        match self.apply_body(&object.path, &object.body, false).await {
            // The API server names the fields that others have changed.
            Err(ApiError::Refused { status: StatusCode::CONFLICT, message, .. }) => {
                let body =
                    if message.contains(field) { object.without_editable() } else { object.body.clone() };
                self.apply_body(&object.path, &body, true).await
            }
            outcome => outcome,
        }
    }

    /// Applies an object. Returns the reason if the API server refuses it.
    pub(super) async fn offer(&mut self, object: &Object) -> Result<Option<String>, ApiError> {
        let outcome = self.apply(object).await;
        Ok(self.tolerate(outcome).await?.err().map(|error| error.to_string()))
    }

    /// Separates the refusal of one request, which is the inner error, from a failure of the connection.
    pub(crate) async fn tolerate<T>(
        &mut self,
        outcome: Result<T, ApiError>,
    ) -> Result<Result<T, ApiError>, ApiError> {
        let error = match outcome {
            Ok(value) => return Ok(Ok(value)),
            // The API server waits for a webhook. The connection cannot be used again.
            Err(error @ ApiError::Timeout(_)) => {
                *self = Self::connect().await?;
                error
            }
            Err(error @ ApiError::Refused { .. }) => error,
            Err(error) => return Err(error),
        };
        tracing::warn!(%error, "refused");
        Ok(Err(error))
    }

    async fn apply_body(&mut self, path: &str, body: &Value, force: bool) -> Result<Metadata, ApiError> {
        let path = format!("{path}?fieldManager={FIELD_MANAGER}&force={force}");
        let body = ("application/apply-patch+yaml", body);
        self.request(Method::PATCH, &path, Some(body), JSON).await.map(|Found { metadata }| metadata)
    }

    /// Applies a merge patch to an existing object.
    pub async fn merge(&mut self, path: &str, patch: &Value) -> Result<(), ApiError> {
        let body = ("application/merge-patch+json", patch);
        self.request::<IgnoredAny>(Method::PATCH, path, Some(body), JSON).await.map(drop)
    }

    pub async fn create(&mut self, collection: &str, object: &Value) -> Result<Found, ApiError> {
        self.request(Method::POST, collection, Some((JSON, object)), JSON).await
    }

    /// Replaces an object and returns the result.
    pub(super) async fn put(&mut self, path: &str, object: &Value) -> Result<Value, ApiError> {
        self.request(Method::PUT, path, Some((JSON, object)), JSON).await
    }

    pub(super) async fn delete(&mut self, path: &str) -> Result<(), ApiError> {
        self.request::<IgnoredAny>(Method::DELETE, path, None, JSON).await.map(drop)
    }

    /// Deletes the object with this UID and its dependents, but no other one of its name.
    pub(crate) async fn delete_exactly(&mut self, path: &str, uid: &str) -> Result<(), ApiError> {
        let options = json!({ "preconditions": { "uid": uid }, "propagationPolicy": "Background" });
        existing(self.request::<IgnoredAny>(Method::DELETE, path, Some((JSON, &options)), JSON).await)
            .map(drop)
    }

    /// Uses the connection to watch a collection.
    pub(super) async fn watch(mut self, collection: &str) -> Result<Watch, ApiError> {
        let path = format!("{collection}?watch=true&includeObject=None");
        let request = format!("GET {path}");
        let sending = self.send(Method::GET, &path, None, TABLE, &request);
        let response = timeout(DEADLINE, sending).await.map_err(|_| ApiError::Timeout(request.clone()))??;
        let status = response.status();
        if !status.is_success() {
            return Err(ApiError::Refused { request, status, message: "cannot watch".to_owned() });
        }
        Ok(Watch { body: Some(response.into_body()), _sender: self.sender })
    }

    /// Gets a document that is not JSON.
    pub(super) async fn get_text(&mut self, path: &str) -> Result<String, ApiError> {
        let bytes = self.exchange(Method::GET, path, None, "*/*").await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    async fn request<T: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
        accept: &str,
    ) -> Result<T, ApiError> {
        let request = format!("{method} {path}");
        let bytes = self.exchange(method, path, body, accept).await?;
        serde_json::from_slice(&bytes)
            .map_err(|error| ApiError::Malformed { request, why: error.to_string() })
    }

    async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
        accept: &str,
    ) -> Result<Vec<u8>, ApiError> {
        let request = format!("{method} {path}");
        let exchange = async {
            let response = self.send(method, path, body, accept, &request).await?;
            let status = response.status();
            let bytes = read(response.into_body(), &request).await?;
            if status.is_success() {
                return Ok(bytes);
            }
            Err(ApiError::Refused { request: request.clone(), status, message: message_of(&bytes) })
        };
        timeout(DEADLINE, exchange).await.unwrap_or_else(|_| Err(ApiError::Timeout(request.clone())))
    }

    async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
        accept: &str,
        request: &str,
    ) -> Result<Response<Incoming>, ApiError> {
        let failed = |source| ApiError::Http { request: request.to_owned(), source };
        let mut builder =
            Request::builder().method(method).uri(path).header(HOST, &self.server).header(ACCEPT, accept);
        if let Some(token) = &self.token {
            builder = builder.header(AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let mut bytes = Bytes::new();
        if let Some((kind, value)) = body {
            builder = builder.header(CONTENT_TYPE, kind);
            bytes = Bytes::from(json_for_yaml(value));
        }
        let message = builder
            .body(Full::new(bytes))
            .map_err(|error| ApiError::Malformed { request: request.to_owned(), why: error.to_string() })?;
        self.sender.ready().await.map_err(failed)?;
        self.sender.send_request(message).await.map_err(failed)
    }
}

fn existing<T>(outcome: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match outcome {
        Err(ApiError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// The API server reads an applied object as YAML, which refuses or changes some characters that JSON allows.
fn json_for_yaml(value: &Value) -> String {
    let mut text = String::new();
    for character in value.to_string().chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                // Writing to a String cannot fail.
                let _ = write!(text, "\\u{:04x}", u32::from(character));
            }
            _ => text.push(character),
        }
    }
    text
}

/// Reads a response to its end even if it is too long, because the connection is used again.
async fn read(mut body: Incoming, request: &str) -> Result<Vec<u8>, ApiError> {
    let (mut bytes, mut length) = (Vec::new(), 0_usize);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|source| ApiError::Http { request: request.to_owned(), source })?;
        let Ok(data) = frame.into_data() else { continue };
        length = length.saturating_add(data.len());
        if length <= RESPONSE_MAX {
            bytes.extend_from_slice(&data);
        }
    }
    if length <= RESPONSE_MAX { Ok(bytes) } else { Err(ApiError::TooLong(request.to_owned())) }
}

/// Reports that a collection has changed. The events themselves are not parsed.
#[derive(Debug)]
pub(super) struct Watch {
    body: Option<Incoming>,
    // The connection closes when this is dropped.
    _sender: SendRequest<Full<Bytes>>,
}

impl Watch {
    /// Waits for the next change. After an error it waits forever: callers poll as well.
    pub(super) async fn changed(&mut self) {
        let Some(body) = &mut self.body else { return std::future::pending().await };
        if !matches!(body.frame().await, Some(Ok(_))) {
            self.body = None;
            std::future::pending().await
        }
    }
}

/// Extracts the message from a `Status` object.
fn message_of(bytes: &[u8]) -> String {
    let status: Option<Value> = serde_json::from_slice(bytes).ok();
    let message = status.as_ref().and_then(|status| status.get("message")?.as_str());
    message.unwrap_or("no explanation").to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use fixture::config;
    use machine_config::Part;

    use super::super::fake::with_api;
    use super::super::objects;
    use super::*;

    /// What the agent writes in the end if the API server names `conflict`.
    fn applied(conflict: &'static str) -> Value {
        let config = config(Part::ControlPlane);
        let objects = objects::all(&config, config.parts.control_plane.as_ref().unwrap(), &[]);
        let corefile = objects.iter().find(|object| object.editable == Some(".data.Corefile")).unwrap();
        let written = Arc::new(Mutex::new(Value::Null));
        let copy = Arc::clone(&written);
        let reply = move |_: &str, path: &str, body: Value| {
            if path.ends_with("force=false") {
                let message = format!(
                    "Apply failed with 1 conflict: conflict with \"kubectl-edit\" using v1: {conflict}"
                );
                return (StatusCode::CONFLICT, json!({ "message": message }));
            }
            *copy.lock().unwrap() = body;
            (StatusCode::OK, json!({}))
        };
        with_api(reply, async |mut api| api.apply(corefile).await.unwrap());
        written.lock().unwrap().clone()
    }

    #[test]
    fn an_edited_corefile_stays_and_other_fields_are_corrected() {
        let written = applied(".data.Corefile");
        assert!(
            written["data"]["Corefile"].is_null() && written["data"]["fallback"].is_string(),
            "{written}"
        );
        assert!(applied(".data.fallback")["data"]["Corefile"].is_string());
    }

    #[test]
    fn characters_that_yaml_refuses_are_escaped() {
        assert_eq!(json_for_yaml(&json!("\u{7f}\u{85}ä😀")), r#""\u007f\u0085ä😀""#);
    }

    #[test]
    fn errors_have_the_message_of_the_api() {
        assert_eq!(
            message_of(br#"{"kind":"Status","message":"namespaces \"x\" not found"}"#),
            "namespaces \"x\" not found"
        );
        assert_eq!(message_of(b"<html>"), "no explanation");
    }

    #[test]
    fn long_lists_are_read_in_pages() {
        let reply = |_: &str, path: &str, _: Value| {
            let (first, next) = match path.rsplit_once("continue=").unwrap().1 {
                "" => (0, "second"),
                _ => (500, ""),
            };
            let items: Vec<Value> =
                (first..first + 500).map(|n| json!({ "metadata": { "name": format!("{n}") } })).collect();
            (StatusCode::OK, json!({ "metadata": { "continue": next }, "items": items }))
        };
        let items = with_api(reply, async |mut api| api.list_metadata("/api/v1/nodes").await.unwrap());
        assert!(items.len() == 1000 && items[999].name == "999");
    }

    #[test]
    fn a_list_may_be_null_but_not_missing() {
        let list = |body: Value| {
            let reply = move |_: &str, _: &str, _: Value| (StatusCode::OK, body.clone());
            with_api(reply, async |mut api| api.list_metadata("/api/v1/nodes").await)
        };
        assert!(list(json!({ "items": null })).unwrap().is_empty());
        assert!(matches!(list(json!({ "kind": "Status" })), Err(ApiError::Malformed { .. })));
    }
}
