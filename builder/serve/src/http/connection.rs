//! HTTP connections. Each has a deadline that depends on the size of its response, so that no client can hold one forever.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::de::DeserializeOwned;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use trust::enrolment;

use super::file::{self, Body};
use super::{Route, route, script};
use crate::enrolment::Decision;
use crate::event::Stage;
use crate::firmware::SCRIPT;
use crate::server::Shared;

/// Connections at once. Further clients wait.
const CONNECTIONS_MAX: usize = 256;
/// For a request, and for a response without a large body.
const SHORT: Duration = Duration::from_secs(30);
/// The slowest client that can boot: half a megabit per second.
const BYTES_PER_SECOND_MIN: u64 = 64 * 1024;
/// Longest request for a config, and longest list of disks.
const ENROL_MAX: usize = 8 * 1024;
const DISKS_MAX: usize = 256 * 1024;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// When a connection is closed.
#[derive(Debug, Clone)]
pub(super) struct Deadline(Arc<Mutex<Limit>>);

#[derive(Debug, Clone, Copy)]
struct Limit {
    at: Instant,
    /// A file is being sent.
    is_busy: bool,
}

impl Deadline {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Limit { at: Instant::now() + SHORT, is_busy: false })))
    }

    fn set(&self, time: Duration, is_busy: bool) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Limit { at: Instant::now() + time, is_busy };
    }

    /// Starts the time for sending a file.
    pub(super) fn begin(&self, bytes: u64) {
        self.set(SHORT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN), true);
    }

    /// Starts the time for the next request.
    pub(super) fn end(&self) {
        self.set(SHORT, false);
    }

    /// Returns whether a file was being sent when the time was over.
    async fn passed(&self) -> bool {
        loop {
            let limit = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if Instant::now() >= limit.at {
                return limit.is_busy;
            }
            sleep_until(limit.at).await;
        }
    }
}

/// Accepts connections forever.
pub(crate) async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(permit) = Arc::clone(&connections).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, client)) => {
                let shared = Arc::clone(&shared);
                tokio::spawn(async move {
                    serve(stream, client, shared).await;
                    drop(permit);
                });
            }
            // Probably out of descriptors.
            Err(error) => {
                tracing::warn!(%error, "connection not accepted");
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn serve(stream: TcpStream, client: SocketAddr, shared: Arc<Shared>) {
    let deadline = Deadline::new();
    let service = service_fn(|request| {
        let (shared, deadline) = (Arc::clone(&shared), deadline.clone());
        async move { Ok::<_, Infallible>(respond(request, client, &shared, &deadline).await) }
    });
    let connection =
        http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
    tokio::select! {
        ended = connection => if let Err(error) = ended {
            tracing::debug!(%client, %error, "connection broken");
        },
        was_busy = deadline.passed() => if was_busy {
            shared.reporter.problem(client, "HTTP: the client is too slow");
        },
    }
}

async fn respond(
    request: Request<Incoming>,
    client: SocketAddr,
    shared: &Shared,
    deadline: &Deadline,
) -> Response<Body> {
    deadline.end();
    let (request, body) = request.into_parts();
    let problem = |text: String| shared.reporter.problem(client, text);
    match route(&request.method, request.uri.path(), request.uri.query(), &shared.machines) {
        Route::Identify => text(script::IDENTIFY.to_owned()),
        Route::Find(found) => match shared.machines.find(&found) {
            Some(machine) => text(script::chain(&machine.name)),
            None => {
                problem(format!("the cluster has no machine with {found}"));
                status(StatusCode::NOT_FOUND)
            }
        },
        Route::File { machine, name: SCRIPT } => {
            let path = shared.images.file(&machine.role, SCRIPT);
            match tokio::fs::read_to_string(&path).await {
                Ok(found) => {
                    shared.reporter.progress(&machine.name, Stage::Loader, "runs iPXE");
                    let link = machine.link.to_argument().map(|link| format!(" {link}")).unwrap_or_default();
                    script::with_arguments(&found, &format!("{}{link}", shared.kernel_arguments)).map_or_else(
                        || {
                            problem(format!("{} starts no kernel", path.display()));
                            status(StatusCode::NOT_FOUND)
                        },
                        text,
                    )
                }
                Err(error) => {
                    problem(format!("reading {}: {error}", path.display()));
                    status(StatusCode::NOT_FOUND)
                }
            }
        }
        Route::File { machine, name } => {
            let is_loader = crate::firmware::LOADERS.contains(&name);
            let stage = if is_loader { Stage::Loader } else { Stage::Kernel };
            shared.reporter.progress(&machine.name, stage, format!("loads {name}"));
            let path = shared.images.file(&machine.role, name);
            send(&path, &request, &problem, deadline).await
        }
        Route::Loader(name) => match shared.images.loader(&shared.machines, name) {
            Some(path) => send(&path, &request, &problem, deadline).await,
            None => status(StatusCode::NOT_FOUND),
        },
        Route::Enrol => enrol(body, client, shared).await,
        Route::Disk => disk(body, client, shared).await,
        Route::NotFound => {
            let path: String = request.uri.path().chars().take(100).collect();
            problem(format!("no file {path:?}"));
            status(StatusCode::NOT_FOUND)
        }
    }
}

async fn send(
    path: &std::path::Path,
    request: &Parts,
    problem: &(dyn Fn(String) + Sync),
    deadline: &Deadline,
) -> Response<Body> {
    match file::send(path, &request.method, &request.headers, deadline).await {
        Ok(response) => response,
        Err(error) => {
            problem(format!("reading {}: {error}", path.display()));
            status(StatusCode::NOT_FOUND)
        }
    }
}

async fn read<T: DeserializeOwned>(body: Incoming, longest: usize) -> Option<T> {
    let body = timeout(SHORT, Limited::new(body, longest).collect()).await.ok()?.ok()?;
    serde_json::from_slice(&body.to_bytes()).ok()
}

/// Answers with the disk that an operator has chosen, encrypted, or with 202 while there is none.
async fn disk(body: Incoming, client: SocketAddr, shared: &Shared) -> Response<Body> {
    let Some(request) = read::<enrolment::DiskRequest>(body, DISKS_MAX).await else {
        shared.reporter.problem(client, "malformed request for a disk");
        return status(StatusCode::BAD_REQUEST);
    };
    let found = shared.enrolments.lock().unwrap_or_else(PoisonError::into_inner).disk(&request);
    let Some((machine, chosen)) = found else { return status(StatusCode::NOT_FOUND) };
    let Some(chosen) = chosen else {
        shared.reporter.disks(machine, request);
        return status(StatusCode::ACCEPTED);
    };
    let text = serde_json::to_vec(&chosen).unwrap_or_default();
    match request.key.seal(&text) {
        Ok(sealed) => {
            shared.reporter.progress(&machine, Stage::Disk, format!("uses {}", chosen.name));
            Response::new(file::bytes(sealed))
        }
        Err(_) => status(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

/// Answers with the encrypted config, or with 202 while the machine's code is not approved.
async fn enrol(body: Incoming, client: SocketAddr, shared: &Shared) -> Response<Body> {
    let Some(request) = read::<enrolment::Request>(body, ENROL_MAX).await else {
        shared.reporter.problem(client, "malformed request for a config");
        return status(StatusCode::BAD_REQUEST);
    };
    let machine = {
        let mut enrolments = shared.enrolments.lock().unwrap_or_else(PoisonError::into_inner);
        match enrolments.request(&request, &shared.machines) {
            Decision::UnknownMachine(found) => {
                shared.reporter.problem(client, format!("no config for a machine with {found}"));
                return status(StatusCode::NOT_FOUND);
            }
            Decision::Wait { machine, code, is_new } => {
                if is_new {
                    shared.reporter.approval(&machine.name, code);
                }
                return status(StatusCode::ACCEPTED);
            }
            Decision::Give(machine) => machine,
        }
    };
    let path = shared.configs.join(format!("{}.slipway", machine.signed_for()));
    let sealed = match tokio::fs::read(&path).await {
        Ok(config) => request.key.seal(&config).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    match sealed {
        Ok(sealed) => {
            shared.reporter.progress(&machine.name, Stage::Config, "has its config");
            Response::new(file::bytes(sealed))
        }
        Err(error) => {
            shared.reporter.problem(client, format!("reading {}: {error}", path.display()));
            status(StatusCode::INTERNAL_SERVER_ERROR)
        }
    }
}

fn text(text: String) -> Response<Body> {
    Response::new(file::bytes(text))
}

fn status(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(file::empty());
    *response.status_mut() = status;
    response
}
