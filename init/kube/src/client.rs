//! Requests on one connection to an API server.

use std::fmt::Write as _;
use std::io;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use hyper::{Method, Request, StatusCode};
use machine_config::pem::Secret;
use node_http::Connection;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::objects::{List, Metadata, Object};
use crate::{ApiError, Refusal};

/// Objects in one response.
const PAGE: u32 = 500;
/// The field manager of server-side apply.
pub const FIELD_MANAGER: &str = "slipway";

const JSON: &str = "application/json";
/// A list without the objects' spec and status.
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const OBJECT_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
/// A list as `kubectl get` prints it: a short row per object.
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";

#[derive(Debug)]
pub struct Api {
    connection: Connection,
    token: Option<Secret>,
    /// Longest response that is parsed, in bytes.
    response_max: usize,
}

impl Api {
    pub fn new(connection: Connection, token: Option<Secret>, response_max: usize) -> Self {
        Self { connection, token, response_max }
    }

    /// An API server that is starting refuses every request, because it has not read its permissions yet.
    pub async fn check_ready(&mut self) -> Result<(), ApiError> {
        self.get_text("/readyz").await.map(drop)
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
            self.request(Method::GET, path, None, OBJECT_METADATA).await.map(|Object { metadata }| metadata),
        )
    }

    /// Gets a list with the metadata of its objects only.
    pub async fn get_metadata(&mut self, path: &str) -> Result<List<Object>, ApiError> {
        self.request(Method::GET, path, None, METADATA).await
    }

    /// Gets the metadata of all objects in a collection, however many they are.
    pub async fn list_metadata(&mut self, collection: &str) -> Result<Vec<Metadata>, ApiError> {
        let items = self.pages::<Object>(collection, PAGE, METADATA).await?;
        Ok(items.into_iter().map(|item| item.metadata).collect())
    }

    /// Gets all objects in a collection.
    pub async fn list<T: DeserializeOwned>(&mut self, collection: &str) -> Result<Vec<T>, ApiError> {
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
    pub async fn get_table<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ApiError> {
        self.request(Method::GET, path, None, TABLE).await
    }

    /// Separates the refusal of one request, which is the inner error, from a failure of the connection.
    pub async fn tolerate<T>(
        &mut self,
        outcome: Result<T, ApiError>,
    ) -> Result<Result<T, ApiError>, ApiError> {
        let error = match outcome {
            Ok(value) => return Ok(Ok(value)),
            // The API server waits for a webhook. The connection cannot be used again.
            Err(error @ ApiError::Timeout(_)) => {
                self.connection = self.connection.server().connect().await?;
                self.check_ready().await?;
                error
            }
            Err(error @ ApiError::Refused { .. }) => error,
            Err(error) => return Err(error),
        };
        tracing::warn!(%error, "refused");
        Ok(Err(error))
    }

    /// Creates or updates an object by server-side apply.
    pub async fn apply(&mut self, path: &str, body: &Value, force: bool) -> Result<Metadata, ApiError> {
        let path = format!("{path}?fieldManager={FIELD_MANAGER}&force={force}");
        let body = ("application/apply-patch+yaml", body);
        self.request(Method::PATCH, &path, Some(body), JSON).await.map(|Object { metadata }| metadata)
    }

    /// Applies a merge patch to an existing object.
    pub async fn merge(&mut self, path: &str, patch: &Value) -> Result<(), ApiError> {
        let body = ("application/merge-patch+json", patch);
        self.request::<IgnoredAny>(Method::PATCH, path, Some(body), JSON).await.map(drop)
    }

    pub async fn create(&mut self, collection: &str, object: &Value) -> Result<Object, ApiError> {
        self.request(Method::POST, collection, Some((JSON, object)), JSON).await
    }

    /// Replaces an object and returns the result.
    pub async fn put(&mut self, path: &str, object: &Value) -> Result<Value, ApiError> {
        self.request(Method::PUT, path, Some((JSON, object)), JSON).await
    }

    pub async fn delete(&mut self, path: &str) -> Result<(), ApiError> {
        self.request::<IgnoredAny>(Method::DELETE, path, None, JSON).await.map(drop)
    }

    /// Deletes the object with this UID and its dependents, but no other one of its name.
    pub async fn delete_exactly(&mut self, path: &str, uid: &str) -> Result<(), ApiError> {
        let options = json!({ "preconditions": { "uid": uid }, "propagationPolicy": "Background" });
        existing(self.request::<IgnoredAny>(Method::DELETE, path, Some((JSON, &options)), JSON).await)
            .map(drop)
    }

    /// Uses the connection to watch a collection.
    pub async fn watch(mut self, collection: &str) -> Result<Watch, ApiError> {
        let body = self.stream(&format!("{collection}?watch=true&includeObject=None"), TABLE).await?;
        Ok(Watch { body: Some(body), _connection: self.connection })
    }

    /// Returns the body of a response that has no end, such as a watch.
    pub async fn stream(&mut self, path: &str, accept: &str) -> Result<Incoming, ApiError> {
        let (request, deadline) = (format!("GET {path}"), self.connection.server().timeout);
        let outcome = timeout(deadline, self.send(Method::GET, path, None, accept, &request)).await;
        outcome.unwrap_or(Err(ApiError::Timeout(request)))
    }

    /// Gets a document that is not JSON.
    pub async fn get_text(&mut self, path: &str) -> Result<String, ApiError> {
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

    /// `body` has the content type and the object. Returns the body of a successful response.
    pub async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
        accept: &str,
    ) -> Result<Vec<u8>, ApiError> {
        let request = format!("{method} {path}");
        let deadline = self.connection.server().timeout;
        let exchange = async {
            read(self.send(method, path, body, accept, &request).await?, &request, self.response_max).await
        };
        let outcome = timeout(deadline, exchange).await;
        outcome.unwrap_or(Err(ApiError::Timeout(request)))
    }

    async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
        accept: &str,
        request: &str,
    ) -> Result<Incoming, ApiError> {
        let failed = |cause| ApiError::Http { request: request.to_owned(), cause };
        let mut builder = Request::builder().method(method).uri(path).header(ACCEPT, accept);
        if let Some(token) = &self.token {
            builder = builder.header(AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let mut bytes = String::new();
        if let Some((kind, value)) = body {
            builder = builder.header(CONTENT_TYPE, kind);
            bytes = json_for_yaml(value);
        }
        let message = builder
            .body(node_http::body(bytes))
            .map_err(|error| ApiError::Malformed { request: request.to_owned(), why: error.to_string() })?;
        let (head, body) = self.connection.send(message).await.map_err(failed)?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let refusal = Refusal::parse(
            &read(body, request, self.response_max).await?,
            head.headers.contains_key(RETRY_AFTER),
        );
        Err(ApiError::Refused { request: request.to_owned(), status: head.status, refusal })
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
async fn read(mut body: Incoming, request: &str, limit: usize) -> Result<Vec<u8>, ApiError> {
    let (mut bytes, mut length) = (Vec::new(), 0_usize);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ApiError::Http {
            request: request.to_owned(),
            cause: io::Error::other(error),
        })?;
        let Ok(data) = frame.into_data() else { continue };
        length = length.saturating_add(data.len());
        if length <= limit {
            bytes.extend_from_slice(&data);
        }
    }
    if length <= limit { Ok(bytes) } else { Err(ApiError::TooLong(request.to_owned(), limit)) }
}

/// Reports that a collection has changed. The events themselves are not parsed.
#[derive(Debug)]
pub struct Watch {
    body: Option<Incoming>,
    // The connection closes when this is dropped.
    _connection: Connection,
}

impl Watch {
    /// Waits for the next change. After an error it waits forever: callers poll as well.
    pub async fn changed(&mut self) {
        let Some(body) = &mut self.body else { return std::future::pending().await };
        if !matches!(body.frame().await, Some(Ok(_))) {
            self.body = None;
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_yaml_refuses_are_escaped() {
        assert_eq!(json_for_yaml(&json!("\u{7f}\u{85}ä😀")), r#""\u007f\u0085ä😀""#);
    }
}
