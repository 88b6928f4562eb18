//! The service `etcd-agent`.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use jiff::Timestamp;
use machine_config::service::Group;
use node_common::etcd::SOCKET;
use node_common::files::{self, FileError};
use node_common::monotonic::Monotonic;
use node_common::notify::Notifier;
use node_common::socket;
use runtime::machine::MachineError;

use super::control::{Etcdctl, hex, other_members};
use super::copies::{self, Copies};
use super::marker::Marker;
use super::outcome::text;
use super::status::QUORUM_PATIENCE;
use super::{peer_name, restore, server, settings, snapshots, status};

/// Until the member has a vote in a cluster with a leader.
const JOIN_POLL: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_mins(1);
const NO_QUORUM: &str =
    "etcd has no quorum: switch the other members on. If they are lost, run `slipway etcd recover`";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum EtcdAgentError {
    #[error("listening on the agent's socket: {0}")]
    Listen(FileError),
}

/// Runs until an error.
///
/// # Errors
/// [`EtcdAgentError`].
pub fn run() -> Result<(), EtcdAgentError> {
    let mut notifier = Notifier::from_environment();
    let listener = socket::listen(Path::new(SOCKET), Group::EtcdControl).map_err(EtcdAgentError::Listen)?;
    thread::spawn(move || server::run(&listener));
    notifier.ready();
    let (mut copies, mut without_quorum) = (Copies::default(), None);
    loop {
        let pause = match look(&mut notifier, &mut copies, &mut without_quorum) {
            Ok(pause) => pause,
            Err(error) => {
                notifier.problem(&error);
                POLL
            }
        };
        // While a restore is under way, the next look is soon: the alarms in its snapshot stop all writes.
        let next = Instant::now() + pause;
        loop {
            thread::sleep(JOIN_POLL);
            if Instant::now() >= next || snapshots::path(restore::REQUEST).exists() {
                break;
            }
        }
    }
}

/// Does the work that is due, and returns the time until the next look.
fn look(
    notifier: &mut Notifier,
    copies: &mut Copies,
    without_quorum: &mut Option<Instant>,
) -> Result<Duration, String> {
    // Cheaper than etcdctl.
    let client_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 2379));
    if TcpStream::connect_timeout(&client_port, CONNECT_TIMEOUT).is_err() {
        return Ok(JOIN_POLL);
    }
    let Some(status) = status::read().ok().filter(|status| status.leader != 0) else {
        if without_quorum.get_or_insert_with(Instant::now).elapsed() >= QUORUM_PATIENCE {
            notifier.problem(NO_QUORUM);
        }
        return Ok(JOIN_POLL);
    };
    *without_quorum = None;
    let settings = settings::read()?;
    Marker { member: hex(status.id()), since: settings.member_since }.write().map_err(text)?;
    if status.is_learner {
        promote(status.id()).map_err(text)?;
        return Ok(JOIN_POLL);
    }
    if status.is_corrupt() && snapshots::path(restore::REQUEST).exists() {
        // Snapshots contain alarms. After a restore, all members have the same data.
        Etcdctl::local().run(&["alarm", "disarm"]).map_err(text)?;
        return Ok(JOIN_POLL);
    }
    let mut problems = status.problems();
    if let Err(error) = peer_name::keep(status.id()) {
        // The member works without its name, and the next look tries again.
        tracing::warn!(error, "naming the etcd member");
    }
    remove_old_restore().map_err(text)?;
    let latest = snapshots::list().into_iter().next().map(|snapshot| snapshot.name);
    let uptime = Duration::from_millis(Monotonic::now().millis());
    if snapshots::is_due(latest.as_deref(), Timestamp::now(), uptime, settings.snapshot_every.duration()) {
        match snapshots::take() {
            Ok(taken) => tracing::info!(name = taken.name, bytes = taken.bytes, "snapshot stored"),
            Err(error) => problems.push(format!("storing a snapshot of etcd: {error}")),
        }
    }
    let is_leader = status.leader == status.id();
    let store = if is_leader { copies::store().map_err(text)? } else { None };
    // Takes minutes if the network is slow. Meanwhile, the other members report alarms.
    problems.extend(copies.advance(store).map(str::to_owned));
    match problems.as_slice() {
        [] => notifier.solved("etcd has no problems any more"),
        problems => notifier.problem(&problems.join("; ")),
    }
    Ok(POLL)
}

/// Gives the member a vote if it has all data.
fn promote(id: u64) -> Result<(), MachineError> {
    match Etcdctl::at(other_members()?).run(&["member", "promote", &hex(id)]) {
        Ok(_) => tracing::info!("the etcd member has all data, and a vote"),
        Err(error) => tracing::info!(%error, "the etcd member has no vote yet"),
    }
    Ok(())
}

/// A restore that is older has succeeded or failed, and its snapshot needs space.
fn remove_old_restore() -> Result<(), FileError> {
    let request = snapshots::path(restore::REQUEST);
    let age = |written: SystemTime| written.elapsed().unwrap_or_default();
    let is_old =
        |found: std::fs::Metadata| found.modified().is_ok_and(|at| age(at) > restore::REQUEST_AGE_MAX);
    if std::fs::metadata(&request).is_ok_and(is_old) {
        files::remove(&snapshots::path(restore::SNAPSHOT))?;
        files::remove(&request)?;
    }
    Ok(())
}
