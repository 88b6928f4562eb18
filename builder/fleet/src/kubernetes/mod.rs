//! A cluster's Kubernetes API, with the administrator's kubeconfig. Repeats requests while the API is unavailable.

#[cfg(test)]
pub mod fake;
pub mod kubeconfig;

use kube::{Api, ApiError};
use node_http::Server;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use cluster::admin::KUBECONFIG;
use cluster::node_api;
use futures_util::future::select_ok;
use hyper::{Method, StatusCode, Uri};
use rustix::net::sockopt;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::node::site::OutsideLab;
use crate::node::{Lines, Site, target};
use kube::objects::{List, Node, Object};

/// For a request and its reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests are repeated for this time while the API is away, because load balancers and API servers may restart.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const JSON: &str = "application/json";
/// Some lists have all pods of a cluster.
const REPLY_BYTES_MAX: usize = 1 << 30;
/// Of an object in a watch. etcd refuses objects with more than 1.5 MiB, and JSON takes more space.
const EVENT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Intervals of TCP keepalive probes in a watch. The third lost one ends the connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    #[error("{request}")]
    NoAnswer { request: String, source: anyhow::Error },
    #[error("{request}: {message}")]
    Refused { request: String, status: StatusCode, message: String, is_temporary: bool },
}

impl KubernetesError {
    pub fn has_status(&self, expected: StatusCode) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == expected)
    }

    fn is_temporary(&self) -> bool {
        matches!(self, Self::NoAnswer { .. } | Self::Refused { is_temporary: true, .. })
    }
}

#[derive(Clone)]
pub struct Kubernetes {
    server: Server,
    /// The new endpoint, while machines change over to it.
    next: Option<Box<Self>>,
}

impl std::fmt::Debug for Kubernetes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Kubernetes").field("address", &self.server.address).finish_non_exhaustive()
    }
}

impl Kubernetes {
    /// Reads the kubeconfig in the directory of a cluster that runs at `site`.
    pub fn load(cluster: &Path, site: &Site) -> Result<Self> {
        Ok(Self::from_file(&cluster.join(KUBECONFIG))?.at(site)?)
    }

    /// Like [`Self::load`], but without a kubeconfig, or in a lab without the API, there is no client.
    pub fn find(cluster: &Path, site: &Site) -> Result<Option<Self>> {
        let path = cluster.join(KUBECONFIG);
        Ok(if path.exists() { Self::from_file(&path)?.at(site).ok() } else { None })
    }

    /// Like [`Self::find`], but prefers the kubeconfig of the node API's `identity`, which upgraders have.
    pub fn find_for(cluster: &Path, identity: Option<&str>, site: &Site) -> Result<Option<Self>> {
        let only = || target::only_identity(&cluster.join(node_api::DIRECTORY)).ok();
        let own =
            identity.map(str::to_owned).or_else(only).map(|name| node_api::kubeconfig_path(cluster, &name));
        match own.filter(|path| path.exists()) {
            Some(path) => Ok(Self::from_file(&path)?.at(site).ok()),
            None => Self::find(cluster, site),
        }
    }

    fn from_file(path: &Path) -> Result<Self> {
        let reading = || format!("reading {} (slipway cluster renew writes a new one)", path.display());
        Self::parse(&std::fs::read_to_string(path).with_context(reading)?).with_context(reading)
    }

    fn parse(text: &str) -> Result<Self> {
        let access = kubeconfig::access(text)?;
        let url: Uri = access.server.parse().context("parsing the server's URL")?;
        let host = url.host().context("the server's URL has no host")?;
        let tls = target::client_config(&access.ca, &access.certificate, &access.key)?;
        let address = format!("{host}:{}", url.port_u16().unwrap_or(443));
        let tls = Some((host.to_owned(), Arc::new(tls)));
        Ok(Self { server: Server { address, tls, timeout: REPLY_TIMEOUT }, next: None })
    }

    /// A client that takes whichever of the two endpoints answers first.
    pub fn or(self, next: Option<Self>) -> Self {
        Self { next: next.map(Box::new), ..self }
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.next.is_some()
    }

    fn at(mut self, site: &Site) -> Result<Self, OutsideLab> {
        self.server.address = site.kubernetes(self.server.address)?;
        Ok(self)
    }

    pub async fn get(&self, path: &str) -> Result<Value, KubernetesError> {
        self.request(Method::GET, path, None).await
    }

    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_value(self.get(path).await?)
            .with_context(|| format!("reading the reply to GET {path}"))
    }

    /// Like [`Self::read`], but an error is final.
    pub async fn read_once<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_value(self.get_once(path).await?)
            .with_context(|| format!("reading the reply to GET {path}"))
    }

    pub async fn nodes(&self) -> Result<Vec<Node>> {
        Ok(self.read::<List<Node>>("/api/v1/nodes").await?.items)
    }

    /// Reads all objects of a collection, and returns their number.
    pub async fn count(&self, collection: &str) -> Result<usize> {
        let (mut count, mut page) = (0, String::new());
        loop {
            let list: List<Object> = self.read(&format!("{collection}?limit=50&continue={page}")).await?;
            (count, page) = (count + list.items.len(), list.metadata.next_page);
            if page.is_empty() {
                return Ok(count);
            }
        }
    }

    /// The objects of a collection, page by page. An error is final. `query` is empty, or ends with `&`.
    pub async fn for_each(&self, collection: &str, query: &str, mut each: impl FnMut(Value)) -> Result<()> {
        let mut page = String::new();
        loop {
            let list: List<Value> =
                self.read_once(&format!("{collection}?{query}limit=100&continue={page}")).await?;
            list.items.into_iter().for_each(&mut each);
            page = list.metadata.next_page;
            if page.is_empty() {
                return Ok(());
            }
        }
    }

    /// Like [`Self::get`], but an error is final.
    pub async fn get_once(&self, path: &str) -> Result<Value, KubernetesError> {
        self.attempt(&Method::GET, path, None).await
    }

    /// Requests a document that is not JSON, once.
    pub async fn text(&self, path: &str) -> Result<String> {
        String::from_utf8(self.exchange(&Method::GET, path, None).await?)
            .with_context(|| format!("GET {path}"))
    }

    /// Opens a watch: a stream with an event per line.
    pub async fn watch(&self, path: &str) -> Result<Lines> {
        let opening =
            async { Ok(Lines::new(self.connect().await?.stream(path, JSON).await?, EVENT_BYTES_MAX)) };
        timeout(REPLY_TIMEOUT, opening).await.context("no answer in time")?
    }

    pub async fn create(&self, path: &str, object: &Value) -> Result<Value, KubernetesError> {
        self.request(Method::POST, path, Some(object)).await
    }

    /// Like [`Self::create`], but an error is final.
    pub async fn create_once(&self, path: &str, object: &Value) -> Result<Value, KubernetesError> {
        self.attempt(&Method::POST, path, Some(object)).await
    }

    /// Applies a merge patch.
    pub async fn merge(&self, path: &str, patch: &Value) -> Result<Value, KubernetesError> {
        self.request(Method::PATCH, path, Some(patch)).await
    }

    /// A missing object is no error.
    pub async fn delete(&self, path: &str) -> Result<(), KubernetesError> {
        match self.request(Method::DELETE, path, None).await {
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, KubernetesError> {
        let started = Instant::now();
        loop {
            match self.attempt(&method, path, body).await {
                Err(error) if error.is_temporary() && started.elapsed() < RETRY_FOR => {
                    tracing::debug!("{:#}", anyhow::Error::new(error));
                    sleep(RETRY_DELAY).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn attempt(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, KubernetesError> {
        serde_json::from_slice(&self.exchange(method, path, body).await?).map_err(|error| {
            KubernetesError::NoAnswer { request: format!("{method} {path}"), source: error.into() }
        })
    }

    async fn connect(&self) -> Result<Api> {
        let endpoints = std::iter::once(self).chain(self.next.as_deref());
        Ok(select_ok(endpoints.map(|endpoint| Box::pin(endpoint.connect_directly()))).await?.0)
    }

    async fn connect_directly(&self) -> Result<Api> {
        let connecting = || format!("connecting to {}", self.server.address);
        let stream = self.server.dial().await?;
        // A watch is silent for minutes, also after its load balancer has died.
        sockopt::set_socket_keepalive(&stream, true)
            .and_then(|()| sockopt::set_tcp_keepidle(&stream, PROBE_INTERVAL))
            .and_then(|()| sockopt::set_tcp_keepintvl(&stream, PROBE_INTERVAL))
            .and_then(|()| sockopt::set_tcp_keepcnt(&stream, 3))
            .with_context(connecting)?;
        Ok(Api::new(self.server.over(Box::new(stream)).await?, None, REPLY_BYTES_MAX))
    }

    async fn exchange(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Vec<u8>, KubernetesError> {
        let kind = if *method == Method::PATCH { "application/merge-patch+json" } else { JSON };
        let body = body.map(|body| (kind, body));
        let exchange = async {
            let mut api = self.connect().await?;
            let mut reply = api.exchange(method.clone(), path, body, JSON).await;
            if matches!(reply, Err(ApiError::Refused { status: StatusCode::FORBIDDEN, .. })) {
                api.check_ready().await.context("the API server is not ready")?;
                reply = api.exchange(method.clone(), path, body, JSON).await;
            }
            Ok(reply)
        };
        let source = match timeout(REPLY_TIMEOUT, exchange).await.context("no answer in time").flatten() {
            Ok(Ok(bytes)) => return Ok(bytes),
            Ok(Err(ApiError::Refused { request, status, refusal })) => {
                // The causes are more specific: they name a disruption budget, for example.
                let causes: Vec<&str> =
                    refusal.causes.iter().map(|it| it.message.as_str()).filter(|it| !it.is_empty()).collect();
                let message = if causes.is_empty() { refusal.message } else { causes.join("; ") };
                let is_temporary = refusal.is_busy || status.is_server_error();
                return Err(KubernetesError::Refused { request, status, message, is_temporary });
            }
            Ok(Err(ApiError::Http { cause, .. })) => cause.into(),
            Ok(Err(error)) => error.into(),
            Err(error) => error,
        };
        Err(KubernetesError::NoAnswer { request: format!("{method} {path}"), source })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::fake::{self, Reply};
    use super::*;

    #[tokio::test]
    async fn requests_are_repeated_while_an_api_server_restarts() {
        let mut is_busy = true;
        let api = fake::api(move |request| {
            if std::mem::take(&mut is_busy) {
                return Reply::busy();
            }
            Reply::ok(json!({ "request": request.line }))
        });
        assert_eq!(api.get("/api/v1/nodes").await.unwrap()["request"], "GET /api/v1/nodes");
    }

    #[tokio::test]
    async fn a_refusal_counts_only_when_the_api_server_is_ready() {
        let mut left = 2;
        let api = fake::api(move |request| match request.line.as_str() {
            "GET /readyz" if left > 0 => {
                left -= 1;
                Reply::refused(500, "poststarthook/rbac/bootstrap-roles failed")
            }
            "GET /readyz" => Reply::ok(json!("ok")),
            "GET /allowed" if left == 0 => Reply::ok(json!({})),
            _ => Reply::refused(403, "forbidden"),
        });
        api.get("/allowed").await.unwrap();
        assert!(api.get("/secret").await.unwrap_err().has_status(StatusCode::FORBIDDEN));
    }

    #[tokio::test]
    async fn refusals_have_the_causes_of_the_api() {
        let api = fake::api(|_| Reply::refused(409, "the budget web needs 2 pods"));
        let error = api.create("/x", &json!({})).await.unwrap_err();
        assert!(error.has_status(StatusCode::CONFLICT));
        assert_eq!(error.to_string(), "POST /x: the budget web needs 2 pods");
    }

    #[test]
    fn other_documents_are_refused() {
        for text in ["", "apiVersion: v1", "{}", r#"{"clusters":[{"cluster":{"server":"x"}}]}"#] {
            assert!(Kubernetes::parse(text).is_err(), "{text}");
        }
    }
}
