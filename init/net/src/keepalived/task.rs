//! Starts keepalived, tells it whether this machine serves the Kubernetes API, and removes the address when it ends.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::Duration;

use machine_config::families::Dual;
use node_common::files::{self, FileError};
use node_common::notify::Notifier;
use node_sys::process::{Pid, Signal};
use rtnetlink::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::address::{self, AddressError};
use super::settings::{PEERS_MAX, Settings, configuration};
use super::{listening, tickle};

const PROGRAM: &str = "/usr/sbin/keepalived";
const HEALTH_INTERVAL: Duration = Duration::from_millis(500);
/// haproxy restarts sooner than another machine can take over, so one failure does not count.
const FAILURES: u32 = 2;
/// For giving the address up in order. PID 1 waits longer.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum KeepalivedError {
    #[error("{doing}")]
    Io { doing: &'static str, source: io::Error },
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("no network interface has this machine's address {0}")]
    NoInterface(IpAddr),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("keepalived has ended with {0}")]
    Ended(ExitStatus),
}

fn io(doing: &'static str) -> impl Fn(io::Error) -> KeepalivedError {
    move |source| KeepalivedError::Io { doing, source }
}

/// Returns after SIGTERM, or if keepalived has ended by itself.
pub(super) fn run(settings: &Settings) -> Result<(), KeepalivedError> {
    node_http::block_on(async {
        let (connection, netlink, _) = rtnetlink::new_connection().map_err(io("opening a netlink socket"))?;
        tokio::spawn(connection);
        remove(&netlink, settings.address).await?;
        let outcome = serve(settings, &netlink).await;
        remove(&netlink, settings.address).await?;
        outcome
    })
    .map_err(io("starting the runtime"))?
}

async fn remove(netlink: &Handle, addresses: Dual<IpAddr>) -> Result<(), AddressError> {
    for address in addresses.iter() {
        if address::remove(netlink, address).await? {
            tracing::warn!(%address, "removed the address that keepalived has left behind");
        }
    }
    Ok(())
}

async fn serve(settings: &Settings, netlink: &Handle) -> Result<(), KeepalivedError> {
    let own = settings.own.first;
    let nic = address::interface(netlink, own).await?.ok_or(KeepalivedError::NoInterface(own))?;
    configure(settings, &nic)?;
    fs::write(settings.health(), "0").map_err(io("writing the machine's health"))?;
    let watched = settings.clone();
    thread::spawn(move || watch(&watched));
    for (address, own) in settings.address.iter().zip(settings.own.iter()) {
        let peers = settings.peers.clone();
        thread::spawn(move || {
            tickle::serve(address, own, &peers)
                .inspect_err(|error| tracing::warn!(%error, "sharing connections"))
        });
    }
    // Before keepalived has the address.
    let mut stop = signal(SignalKind::terminate()).map_err(io("listening for SIGTERM"))?;
    let mut reload = signal(SignalKind::hangup()).map_err(io("listening for SIGHUP"))?;
    let mut keepalived = Command::new(PROGRAM)
        .args(["--dont-fork", "--dont-respawn", "--vrrp", "--no_bfd", "--log-console", "--no-syslog"])
        .arg("--use-file")
        .arg(configuration_file(settings))
        .arg("--pid")
        .arg(settings.run.join("keepalived.pid"))
        .arg("--vrrp_pid")
        .arg(settings.run.join("vrrp.pid"))
        .spawn()
        .map_err(io("starting keepalived"))?;
    let pid = keepalived.id();
    let mut ended = spawn_blocking(move || keepalived.wait());
    thread::spawn(report_ready);
    loop {
        tokio::select! {
            status = &mut ended => {
                let status = status.map_err(io::Error::other).and_then(|status| status);
                return Err(status.map_or_else(io("waiting for keepalived"), KeepalivedError::Ended));
            }
            _ = stop.recv() => return end(pid, ended).await.map_err(io("stopping keepalived")),
            _ = reload.recv() => {
                configure(settings, &nic)?;
                send(pid, Signal::HangUp).map_err(io("reloading keepalived"))?;
            }
        }
    }
}

/// Once this machine is up, a peer may reboot. If keepalived misses the peer's last message, it takes over seconds late.
fn report_ready() {
    if listening::wait() {
        tracing::info!("keepalived listens to its peers");
    } else {
        tracing::warn!("keepalived does not listen to its peers yet");
    }
    Notifier::from_environment().ready();
}

fn configure(settings: &Settings, nic: &str) -> Result<(), FileError> {
    let peers = files::read_text(&settings.peers, PEERS_MAX)?;
    let text = configuration(settings, &peers, nic);
    files::replace(&configuration_file(settings), text.as_bytes(), 0o600).map(drop)
}

fn configuration_file(settings: &Settings) -> PathBuf {
    settings.run.join("keepalived.conf")
}

fn send(pid: u32, signal: Signal) -> io::Result<()> {
    Pid::from_raw(i32::try_from(pid).map_err(io::Error::other)?)?.signal(signal)
}

/// Lets keepalived announce that it gives the address up.
async fn end(pid: u32, mut ended: JoinHandle<io::Result<ExitStatus>>) -> io::Result<()> {
    send(pid, Signal::Terminate)?;
    if timeout(STOP_TIMEOUT, &mut ended).await.is_err() {
        send(pid, Signal::Kill)?;
        ended.await.map_err(io::Error::other)??;
    }
    Ok(())
}

/// Writes changes of the machine's health for keepalived.
fn watch(settings: &Settings) {
    let file = settings.health();
    let (mut failures, mut is_healthy) = (0_u32, true);
    loop {
        thread::sleep(HEALTH_INTERVAL);
        match probe::run(&settings.probe) {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures == FAILURES {
                    tracing::warn!(%error, "the API does not answer here, so another machine gets the address");
                }
            }
        }
        let now = failures < FAILURES;
        if now != is_healthy && fs::write(&file, if now { "0" } else { "1" }).is_ok() {
            is_healthy = now;
        }
    }
}
