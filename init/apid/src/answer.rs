//! Handles requests: routing, roles, size limits and timeouts. `verbs` and `stream` produce the replies.

use std::convert::Infallible;
use std::sync::Arc;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use node_api::Role;
use node_api::limits::{
    BODY_BYTES_MAX, BODY_WITHIN, CONFIG_BYTES_MAX, LOG_STREAMS_MAX, LOG_STREAMS_PER_CLIENT_MAX,
    PATH_BYTES_MAX,
};
use node_api::reply::{ErrorCode, Etcd, MissingBlocks, Upgrade};
use node_api::verb::{Found, Method, Shape, Verb, find};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::agent::Agent;
use super::audit_log::{self, AuditLog};
use super::client_limits::ClientLimits;
use super::error::ApiError;
use super::etcd;
use super::host::observe::Host;
use super::inspect::DebugInput;
use super::logs::Logs;
use super::pid1::Pid1;
use node_common::control::message::{Answer, Request as Pid1Request};
use node_common::etcd::EtcdRequest;
use node_common::upgrade::{self, UpgradeRequest};
use node_common::{disk_requests, paths};

pub type Body = UnsyncBoxBody<Bytes, Infallible>;

const LINES: &str = "application/x-ndjson";

/// Identity from the client certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Client {
    pub name: String,
    pub role: Option<Role>,
    /// The certificate's serial number.
    pub certificate: String,
    pub address: String,
}

/// The body of a request.
enum Input {
    Whole(Bytes),
    /// Too large for memory.
    Upload(Incoming),
    Debug(DebugInput),
}

pub struct Api {
    pub(super) pid1: Arc<dyn Pid1>,
    pub(super) logs: Arc<dyn Logs>,
    pub(super) host: Arc<Host>,
    pub(super) stream_limits: ClientLimits,
    pub(super) etcd: Agent,
    pub(super) update: Agent,
    pub(super) disks: Agent,
    pub(super) inspect: Agent,
    pub(super) debug: Agent,
    pub(super) kexec: Agent,
    pub(super) audit_log: AuditLog,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").field("host", &self.host).finish_non_exhaustive()
    }
}

impl Api {
    pub fn new(pid1: Arc<dyn Pid1>, logs: Arc<dyn Logs>, host: Host) -> Self {
        let stream_limits = ClientLimits::new(LOG_STREAMS_MAX, LOG_STREAMS_PER_CLIENT_MAX);
        let update = Agent { socket: upgrade::SOCKET.into(), absent: "this machine cannot upgrade itself" };
        let disks = Agent { socket: disk_requests::SOCKET.into(), absent: "the disks agent is not running" };
        let inspect =
            Agent { socket: paths::INSPECT_SOCKET.into(), absent: "the inspect agent is not running" };
        let absent = "debug containers are off: set debug-until in [system], and run slipway cluster apply";
        let debug = Agent { socket: paths::DEBUG_SOCKET.into(), absent };
        let (audit_log, host) = (AuditLog::start(host.path(paths::AUDIT_LOG)), Arc::new(host));
        Self {
            pid1,
            logs,
            host,
            stream_limits,
            etcd: etcd::agent(),
            update,
            disks,
            inspect,
            debug,
            kexec: Agent { socket: paths::KEXEC_SOCKET.into(), absent: "kexec is off" },
            audit_log,
        }
    }

    pub async fn answer(&self, request: Request<Incoming>, client: &Client) -> Response<Body> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        if path.len().saturating_add(head.uri.query().map_or(0, str::len)) > PATH_BYTES_MAX {
            return refused(ApiError::new(ErrorCode::TooLarge, "the path is too long"));
        }
        let (verb, service) = match find(head.method.as_str(), path) {
            Found::Verb(verb, service) => (verb, service),
            Found::OtherMethod(method) => {
                let error = ApiError::new(
                    ErrorCode::MethodNotAllowed,
                    format!("{path} needs the method {}", method.as_str()),
                );
                let mut answer = refused(error);
                answer.headers_mut().insert(ALLOW, HeaderValue::from_static(method.as_str()));
                return answer;
            }
            Found::None => {
                return refused(ApiError::new(ErrorCode::NotFound, format!("no such path: {path}")));
            }
        };
        if client.role.is_none_or(|role| !role.may(verb)) {
            tracing::warn!(client = client.name, path, "request denied");
            self.audit_log.deny(audit_log::entry(client, path, "")).await;
            return refused(ApiError::forbidden(client.role, verb.route().role));
        }
        let input = match Input::read(verb, body).await {
            Ok(input) => input,
            Err(error) => return refused(error),
        };
        let entry = self.audited(verb, &input).await.map(|details| audit_log::entry(client, path, &details));
        if let Some(entry) = &entry {
            self.audit_log.begin(entry).await;
        }
        let reply = self.reply(verb, service, head.uri.query().unwrap_or_default(), input, client).await;
        if let Some(entry) = entry {
            self.audit_log
                .end(entry, reply.as_ref().map_or_else(|error| error.0.message.as_str(), |_| "ok"))
                .await;
        }
        reply.unwrap_or_else(refused)
    }

    /// The details of a request for the audit log. None if the request needs no entry.
    async fn audited(&self, verb: Verb, input: &Input) -> Option<String> {
        match (verb, input) {
            // These change nothing. A client polls for the state of a shutdown twice a second.
            (Verb::Probe | Verb::UpgradeOffer | Verb::ShutdownState, _) => None,
            _ if verb.route().method == Method::Get => None,
            // Clients ask with an empty body whether a machine knows the request.
            (Verb::TryConfig, Input::Whole(body)) if body.is_empty() => None,
            // A config has secrets. The signature's comment before them has its serial.
            (Verb::Configure | Verb::TryConfig, Input::Whole(body)) => {
                let text = String::from_utf8_lossy(body);
                let serial = text
                    .split(" serial ")
                    .nth(1)
                    .and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
                Some(serial.map(|serial| format!("serial {serial}")).unwrap_or_default())
            }
            // Without the volume's secret.
            (Verb::AdoptDisk, Input::Whole(body)) => {
                let request = serde_json::from_slice::<node_api::request::AdoptRequest>(body).ok();
                Some(request.and_then(|it| serde_json::to_string(&it.disk).ok()).unwrap_or_default())
            }
            (Verb::UpgradeBoot, _) => {
                let status =
                    timeout(verb.answer_within(), self.update.ask::<Upgrade>(&UpgradeRequest::Status)).await;
                let update = status.ok().and_then(|status| status.ok()?.update);
                Some(update.map(|update| format!("version {}", update.version)).unwrap_or_default())
            }
            (_, Input::Whole(body)) => Some(String::from_utf8_lossy(body).into_owned()),
            (_, Input::Upload(_)) => Some(String::new()),
            (_, Input::Debug(DebugInput { request, .. })) => {
                Some(format!("{}: {}", request.image, request.command.join(" ")))
            }
        }
    }

    async fn reply(
        &self,
        verb: Verb,
        service: &str,
        query: &str,
        input: Input,
        client: &Client,
    ) -> Result<Response<Body>, ApiError> {
        let within = verb.answer_within();
        let late = |_| ApiError::new(ErrorCode::Unavailable, format!("no answer in {} s", within.as_secs()));
        let body = match input {
            Input::Whole(body) => body,
            Input::Upload(body) => {
                tracing::info!(client = client.name, ?verb, "request");
                let reply = timeout(within, self.upload(verb, body)).await.map_err(late)??;
                return Ok(answer("application/json", full(reply)));
            }
            Input::Debug(input) => {
                return Ok(answer(LINES, timeout(within, self.debug(input, client)).await.map_err(late)??));
            }
        };
        let replying = async {
            Ok(match verb.route().shape {
                Shape::File => {
                    tracing::info!(client = client.name, ?verb, "request");
                    let (length, body) = etcd::snapshot(&self.etcd, from_body(&body)?).await?;
                    let mut answer = answer("application/octet-stream", body);
                    answer.headers_mut().insert(CONTENT_LENGTH, length.into());
                    answer
                }
                Shape::Document => answer(
                    "application/json",
                    full(self.document(verb, service, query, &body, client).await?),
                ),
                Shape::Metrics => {
                    answer("text/plain; version=0.0.4; charset=utf-8", full(self.metrics().await?))
                }
                Shape::Lines if verb == Verb::Capture => {
                    answer(LINES, self.capture(from_body(&body)?).await?)
                }
                Shape::Lines => answer(LINES, self.lines(verb, query, client).await?),
            })
        };
        timeout(within, replying).await.map_err(late)?
    }

    /// Streams a large body to an agent.
    async fn upload(&self, verb: Verb, body: Incoming) -> Result<Bytes, ApiError> {
        match verb {
            Verb::EtcdUpload => document(&self.etcd.upload::<Etcd>(&EtcdRequest::Upload, body).await?),
            Verb::UpgradeOffer => {
                document(&self.update.upload::<MissingBlocks>(&UpgradeRequest::Offer, body).await?)
            }
            Verb::UpgradeWrite => {
                document(&self.update.upload::<Upgrade>(&UpgradeRequest::Write, body).await?)
            }
            _ => Err(unexpected()),
        }
    }

    pub(super) async fn ask(&self, request: Pid1Request) -> Result<Answer, ApiError> {
        let pid1 = Arc::clone(&self.pid1);
        match blocking(move || pid1.ask(&request)).await? {
            Ok(Answer::Refused(why)) => Err(ApiError::new(ErrorCode::Refused, why)),
            Ok(answer) => Ok(answer),
            Err(error) => Err(ApiError::new(ErrorCode::Unavailable, error.to_string())),
        }
    }

    /// Reads from the host on a blocking thread.
    pub(super) async fn read_host<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Host) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let host = Arc::clone(&self.host);
        blocking(move || read(&host)).await
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(run)
        .await
        .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))
}

pub(super) fn unexpected() -> ApiError {
    ApiError::new(ErrorCode::Internal, "unexpected answer from PID 1")
}

pub(super) fn document<T: Serialize>(value: &T) -> Result<Bytes, ApiError> {
    let mut text =
        serde_json::to_vec(value).map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    text.push(b'\n');
    Ok(text.into())
}

/// An empty body means default values.
pub(super) fn from_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let text: &[u8] = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(text)
        .map_err(|error| ApiError::new(ErrorCode::BadRequest, format!("reading the body: {error}")))
}

pub(super) fn from_query<T: DeserializeOwned>(query: &str) -> Result<T, ApiError> {
    serde_urlencoded::from_str(query)
        .map_err(|error| ApiError::new(ErrorCode::BadRequest, format!("reading the query: {error}")))
}

impl Input {
    async fn read(verb: Verb, body: Incoming) -> Result<Self, ApiError> {
        Ok(match verb {
            Verb::EtcdUpload | Verb::UpgradeOffer | Verb::UpgradeWrite => Self::Upload(body),
            Verb::Debug => Self::Debug(DebugInput::read(body).await?),
            Verb::Configure | Verb::TryConfig => Self::Whole(read_body(body, CONFIG_BYTES_MAX).await?),
            _ => Self::Whole(read_body(body, BODY_BYTES_MAX).await?),
        })
    }
}

async fn read_body(body: Incoming, most: usize) -> Result<Bytes, ApiError> {
    match timeout(BODY_WITHIN, Limited::new(body, most).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<http_body_util::LengthLimitError>() => {
            Err(ApiError::new(ErrorCode::TooLarge, format!("the body has more than {most} bytes")))
        }
        Ok(Err(error)) => Err(ApiError::new(ErrorCode::BadRequest, format!("reading the body: {error}"))),
        Err(_) => Err(ApiError::new(ErrorCode::BadRequest, "reading the body: timed out")),
    }
}

fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

fn answer(kind: &'static str, body: Body) -> Response<Body> {
    let mut answer = Response::new(body);
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

fn refused(ApiError(reply): ApiError) -> Response<Body> {
    let body = document(&reply).unwrap_or_default();
    let mut answer = answer("application/json", full(body));
    *answer.status_mut() =
        StatusCode::from_u16(reply.error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    answer
}
