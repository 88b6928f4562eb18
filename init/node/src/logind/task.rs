//! Connects PID 1 with the kubelet: forwards the shutdown signal and reports when all locks are released.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use machine_config::shutdown;
use node_api::limits::CONFIG_BYTES_MAX;
use node_common::control::CONTROL;
use node_common::control::client::{ControlError, Line};
use node_common::control::message::{Answer, Request, ShutdownKind};
use node_common::files::{self, FileError};
use node_common::notify::Notifier;
use node_common::paths::{LOGIND, MACHINE_REDACTED, UNFINISHED_PODS};
use tokio::net::UnixListener;
use tokio::sync::oneshot;
use tokio::time::timeout;
use zbus::connection::Connection;

use super::bus;
use super::containers::Containers;
use super::lock::Locks;

const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum LogindError {
    #[error("listening at {LOGIND}")]
    Listen(#[source] io::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("registering for the shutdown at PID 1")]
    Control(#[source] ControlError),
    #[error("{doing}")]
    Io { doing: &'static str, source: io::Error },
}

pub fn run() -> Result<(), LogindError> {
    node_http::block_on(serve())
        .map_err(|source| LogindError::Io { doing: "starting the runtime", source })?
}

async fn serve() -> Result<(), LogindError> {
    let listener = listen()?;
    let locks = Locks::default();
    let clients = Arc::new(Mutex::new(Vec::new()));
    let (pid1, shutdown) = wait_for_shutdown()?;
    Notifier::from_environment().ready();
    tokio::spawn(accept(listener, Arc::clone(&clients), locks.clone()));
    let Ok(kind) = shutdown.await else {
        // PID 1 closed the connection and will restart this service.
        return Ok(());
    };
    let clients: Vec<Connection> =
        std::mem::take(&mut *clients.lock().unwrap_or_else(PoisonError::into_inner));
    let mut containers = Containers::running(Path::new("/")).unwrap_or_else(|error| {
        tracing::warn!(%error, "listing the containers");
        Containers::default()
    });
    publish(&containers);
    pid1.say(&Request::ExtendShutdown(grace().saturating_sub(shutdown::GRACE_DEFAULT)))
        .map_err(LogindError::Control)?;
    for client in &clients {
        if let Err(error) = bus::announce_shutdown(client).await {
            tracing::warn!(%error, "announcing the shutdown to a client");
        }
    }
    let mut stopped = pin!(async {
        if kind == ShutdownKind::PowerOff {
            crate::member::sign_off().await;
        }
        locks.all_released().await;
    });
    loop {
        let is_over = timeout(POLL, &mut stopped).await.is_ok();
        containers.update();
        publish(&containers);
        if is_over {
            break;
        }
    }
    for pod in containers.unfinished() {
        tracing::warn!(pod, "killed, because it did not stop in time");
    }
    tracing::info!("all locks are released");
    pid1.say(&Request::ReadyForShutdown).map_err(LogindError::Control)
}

/// The kubelet keeps to its own limit, so the longest one is safe if the config is unreadable.
fn grace() -> Duration {
    let read = || {
        let text = files::read_text(Path::new(MACHINE_REDACTED), CONFIG_BYTES_MAX as u64).ok()?;
        let config: toml::Table = text.parse().ok()?;
        let kubelet = config.get("programs").and_then(|it| it.get("config")?.get("kubelet")?.as_table());
        kubelet.map_or(Some(shutdown::GRACE_DEFAULT), |kubelet| shutdown::grace(kubelet).ok())
    };
    read().unwrap_or(shutdown::GRACE_MAX)
}

/// The file is always current, because a hurried shutdown kills this agent together with the pods.
fn publish(containers: &Containers) {
    let lines = Vec::from_iter(containers.unfinished()).join("\n");
    if let Err(error) = files::replace(Path::new(UNFINISHED_PODS), lines.as_bytes(), 0o644) {
        tracing::warn!(%error, "noting the pods that still run");
    }
}

fn listen() -> Result<UnixListener, LogindError> {
    files::remove(Path::new(LOGIND))?;
    let listener = UnixListener::bind(LOGIND).map_err(LogindError::Listen)?;
    fs::set_permissions(LOGIND, Permissions::from_mode(0o600)).map_err(LogindError::Listen)?;
    Ok(listener)
}

async fn accept(listener: UnixListener, clients: Arc<Mutex<Vec<Connection>>>, locks: Locks) {
    while let Ok((stream, _)) = listener.accept().await {
        let served = match stream.into_std() {
            Ok(stream) => bus::serve(stream, locks.clone()).await,
            Err(error) => Err(error.into()),
        };
        match served {
            Ok(client) => clients.lock().unwrap_or_else(PoisonError::into_inner).push(client),
            Err(error) => tracing::warn!(%error, "serving a client"),
        }
    }
}

/// The receiver gets a message when the shutdown begins.
fn wait_for_shutdown() -> Result<(Arc<Line>, oneshot::Receiver<ShutdownKind>), LogindError> {
    let pid1 = Arc::new(Line::open(Path::new(CONTROL)).map_err(LogindError::Control)?);
    pid1.say(&Request::InhibitShutdown).map_err(LogindError::Control)?;
    let (sender, receiver) = oneshot::channel();
    let listening = Arc::clone(&pid1);
    std::thread::Builder::new()
        .name("pid1".to_owned())
        .spawn(move || {
            if let Ok(Answer::ShutdownBegins(kind)) = listening.hear() {
                tracing::info!(%kind, "the machine shuts down");
                // The receiver is gone only if this process is exiting.
                let _ = sender.send(kind);
            }
        })
        .map_err(|source| LogindError::Io { doing: "starting a thread", source })?;
    Ok((pid1, receiver))
}
