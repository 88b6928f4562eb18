//! Carries out requests of the node API.

use std::fs::{File, Permissions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use machine_config::service::Group;
use node_api::reply::{Etcd, EtcdSnapshot};
use node_common::etcd::EtcdRequest;
use node_common::files;
use node_common::socket;

use super::control::{ControlError, Etcdctl, hex};
use super::outcome::{Outcome, text};
use super::status::Status;
use super::{copies, recover, removal, restore, snapshots, status};

/// For each read and write.
const STALLED_WITHIN: Duration = Duration::from_secs(75);
const CLIENTS_MAX: usize = 8;

/// Serves each client in a thread of its own.
pub(super) fn run(listener: &UnixListener) {
    socket::serve_in_threads(listener, STALLED_WITHIN, (CLIENTS_MAX, "requests to etcd"), &serve)
}

fn serve(stream: &UnixStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    match socket::receive(&mut reader)? {
        EtcdRequest::Snapshot { stored } => {
            let snapshot = snapshot(stored.as_deref());
            socket::send(stream, &snapshot)?;
            if let Ok(snapshot) = snapshot {
                io::copy(&mut File::open(snapshots::path(&snapshot.name))?, &mut &*stream)?;
            }
            Ok(())
        }
        EtcdRequest::Upload => socket::send(stream, &upload(&mut reader).map(|()| state())),
        EtcdRequest::Status => socket::send(stream, &Outcome::Ok(state())),
        EtcdRequest::Defragment => socket::send(stream, &defragment().map(|()| state())),
        EtcdRequest::Lead => socket::send(stream, &lead().map(|()| state())),
        EtcdRequest::Remove { name, address } => {
            socket::send(stream, &removal::remove(&name, address).map(|()| state()))
        }
        EtcdRequest::Recover => socket::send(stream, &recover::request().map(|()| state())),
        EtcdRequest::Restore { id } => socket::send(stream, &request_restore(id).map(|()| state())),
    }
}

fn state() -> Etcd {
    let member = status::read().ok().map(|status| {
        // Otherwise etcdctl tries for several seconds.
        let has_list = status.leader != 0 && !status.is_learner;
        let members = if has_list { Etcdctl::local().members().ok() } else { None };
        status.reply(members.unwrap_or_default())
    });
    Etcd { member, snapshots: snapshots::list(), copied: copies::last() }
}

fn snapshot(stored: Option<&str>) -> Outcome<EtcdSnapshot> {
    let Some(name) = stored else { return snapshots::take().map_err(text) };
    let found = snapshots::list().into_iter().find(|snapshot| snapshot.name == name);
    found.ok_or_else(|| format!("there is no stored snapshot {name}"))
}

/// Also repairs a full etcd by removing old revisions. The API server cannot do that: before, it has to write a key.
fn defragment() -> Outcome<()> {
    let etcdctl = Etcdctl::local();
    let before = status::read().map_err(text)?;
    if before.lacks_space() {
        compact(&etcdctl, before.revision()).map_err(text)?;
    }
    etcdctl.run(&["defrag", "--command-timeout=6m"]).map_err(text)?;
    let members = etcdctl.members().map_err(text)?;
    let states: Vec<Status> =
        members.iter().filter_map(|member| status::read_from(&Etcdctl::of(member)).ok()).collect();
    if status::read().map_err(text)?.has_only_old_alarms(&members, &states) {
        etcdctl.run(&["alarm", "disarm"]).map_err(text)?;
    }
    Ok(())
}

/// Removes all revisions before this one, and waits until this member has done so.
fn compact(etcdctl: &Etcdctl, revision: u64) -> Result<(), ControlError> {
    match etcdctl.run(&["compaction", "--physical", "--command-timeout=3m", &revision.to_string()]) {
        // By the same request to another member.
        Err(ControlError::Failed { why, .. }) if why.contains("has been compacted") => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// Makes this machine's member the leader.
pub(super) fn lead() -> Outcome<()> {
    let status = status::read().map_err(text)?;
    if status.leader == status.id() {
        return Ok(());
    }
    let members = Etcdctl::local().members().map_err(text)?;
    let leader = members.iter().find(|member| member.id == status.leader).ok_or("etcd has no leader")?;
    Etcdctl::of(leader).run(&["move-leader", &hex(status.id())]).map(drop).map_err(text)
}

/// Stores the snapshot where etcd's service finds it. The data that it will replace is kept as a snapshot.
fn upload(snapshot: &mut impl Read) -> Outcome<()> {
    if status::read().is_ok_and(|status| status.leader != 0) {
        snapshots::take().map_err(text)?;
    }
    let path = snapshots::path(restore::SNAPSHOT);
    let mut write = || -> io::Result<bool> {
        let mut file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        file.set_permissions(Permissions::from_mode(0o640))?;
        fchown(&file, None, Some(Group::EtcdKeys.number()))?;
        io::copy(snapshot, &mut file)?;
        file.sync_all()?;
        restore::is_complete(&mut file)
    };
    match write() {
        Ok(true) => Ok(()),
        Ok(false) => Err("the snapshot is incomplete: its checksum is wrong".to_owned()),
        Err(error) => Err(format!("writing {}: {error}", path.display())),
    }
}

fn request_restore(id: u64) -> Outcome<()> {
    let id = id.to_string();
    if !restore::is_recent(&id, jiff::Timestamp::now()) {
        return Err("the clocks of this machine and of the client differ by more than 10 minutes".to_owned());
    }
    if !snapshots::path(restore::SNAPSHOT).exists() {
        return Err("no snapshot has been uploaded".to_owned());
    }
    files::replace(&snapshots::path(restore::REQUEST), id.as_bytes(), 0o644).map(drop).map_err(text)
}
