//! Mirrors STATE and DATA on two disks with md's RAID 1. Disks join at boot, and leave when they fail.

mod dm_raid;
mod election;
mod join;
mod md;
mod partner;
mod read_errors;
mod root;
mod scrub;
mod superblock;
mod watch;

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use machine_config::admission::Binding;
use node_common::control::message::ShutdownKind;

pub use self::dm_raid::DmRaid;
use self::election::{Half, Verdict, elect};
pub use self::md::Raid;
pub(crate) use self::md::{create, is_whole, load_driver};
use self::partner::Plan;
pub use self::root::mirror_root;
pub use self::superblock::Superblock;
pub(crate) use self::watch::{Watch, drop_member};
use crate::choice::{self, Disk};
use crate::content::Content;
use crate::early::{Early, OPENING};
use crate::record::Record;
use crate::system_disks::{SystemDisks, Task};
use crate::{Host, StorageError, disk_guid, host, migrate, observe, prepare, volume};

/// A disk may only be slow.
const PATIENCE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_secs(1);
const REJECTED_MAX: usize = 64;

/// The disks that are or were in a mirror of the same machine as `first`. Empty if `first` has no mirror.
fn survey(disks: &[Disk], first: &Path) -> Vec<Half> {
    let Some(own) = Record::load(first).ok().flatten().filter(Record::is_mirrored) else { return Vec::new() };
    let machine = |record: &Record| {
        record.config().map(|it| Binding::of(&it.header)).map(|it| (it.cluster_id, it.machine))
    };
    let is_related = |record: &Record| {
        record.mirror_id() == own.mirror_id()
            || record.is_mirrored() && machine(record).is_some_and(|it| Some(it) == machine(&own))
    };
    let half = |disk: &Disk| {
        let record = Record::load(&disk.path).ok()?.filter(is_related)?;
        let superblocks = record.raid.as_ref().map_or([None; 2], |raid| raid.superblocks(&disk.path));
        Some(Half { disk: disk.clone(), guid: disk_guid(&disk.path).ok()?, record, superblocks })
    };
    disks
        .iter()
        .filter(|disk| matches!(disk.content, Content::Slipway | Content::Reset(_)))
        .filter_map(half)
        .collect()
}

/// The other disks of the mirror of `first`.
pub(crate) fn relatives(disks: &[Disk], first: &Path) -> Vec<Disk> {
    survey(disks, first).into_iter().map(|half| half.disk).filter(|disk| disk.path != first).collect()
}

/// What the mirror of `first` holds. An order to reset counts only on a disk with the newest data.
pub(crate) fn content(disks: &[Disk], first: &Disk) -> Content {
    let halves = survey(disks, &first.path);
    let deciding = match elect(&halves) {
        _ if halves.is_empty() => return first.content.clone(),
        Verdict::Elected(elected) => elected.current.into_iter().flatten().collect(),
        Verdict::SplitBrain(_) => Vec::new(),
        Verdict::Incomplete => Vec::from_iter(&halves),
    };
    deciding
        .iter()
        .map(|half| half.disk.content.clone())
        .find(|it| *it != Content::Slipway)
        .unwrap_or(Content::Slipway)
}

pub(crate) fn stop() -> Result<(), StorageError> {
    md::stop().and_then(|()| dm_raid::stop())
}

/// Starts arrays that were just created on one disk.
pub(crate) fn start_alone(disk: &Path) -> Result<[PathBuf; 2], StorageError> {
    md::start(&[disk], false)
}

/// The disks of the running mirror that have all data.
pub(crate) fn prepare_for_new_arrays() -> Result<[Option<PathBuf>; 2], StorageError> {
    SystemDisks::change(|disks| watch::drop_failed(disks).map(|()| disks.paths.clone()))?
}

/// Sorts the disks that take no part in new arrays. Returns those that may be rebuilt; `record` rejects the rest.
pub(crate) fn others(members: &[Option<PathBuf>; 2], record: &mut Record) -> Vec<PathBuf> {
    let halves = members
        .iter()
        .flatten()
        .next()
        .map(|first| survey(&observe::list_disks(), first))
        .unwrap_or_default();
    let stale = match elect(&halves) {
        Verdict::Elected(elected) => elected.stale,
        _ => return Vec::new(),
    };
    let others = halves.iter().filter(|half| !members.iter().flatten().any(|path| *path == half.disk.path));
    let (stale, rejected): (Vec<&Half>, Vec<&Half>) = others.partition(|half| stale.contains(half));
    record.rejected.extend(rejected.iter().map(|half| half.guid));
    stale.iter().map(|half| half.disk.path.clone()).collect()
}

/// Returns the devices of STATE and DATA. `found` has one disk before, and the members afterwards.
pub(crate) fn assemble(
    first: &Path,
    found: &mut SystemDisks,
    early: &mut Early,
) -> Result<[PathBuf; 2], StorageError> {
    let started = *early.waits_for_mirror_since.get_or_insert_with(Instant::now);
    loop {
        let is_late = started.elapsed() > PATIENCE;
        match attempt(first, is_late, found, early)? {
            Ok(devices) => return Ok(devices),
            Err(state) if is_late => {
                found.record.iter().for_each(|record| early.go_online(record));
                early.problem(&state, None);
            }
            Err(state) => early.status(&state),
        }
        thread::sleep(POLL);
    }
}

/// The inner error says what the machine waits for.
fn attempt(
    first: &Path,
    is_late: bool,
    found: &mut SystemDisks,
    early: &mut Early,
) -> Result<Result<[PathBuf; 2], String>, StorageError> {
    const INCOMPLETE: &str = "waiting for the other disk of its mirror: no attached disk has all data";
    let disks = observe::list_disks();
    let halves = survey(&disks, first);
    let elected = match elect(&halves) {
        Verdict::Elected(elected) => elected,
        Verdict::SplitBrain(rivals) => return ask(&rivals).map(Err),
        Verdict::Incomplete => return Ok(Err(INCOMPLETE.to_owned())),
    };
    let mut record = elected.record.clone();
    let config = record.config();
    let is_given_up = config.as_ref().is_some_and(|config| config.mirror.is_none());
    let selectors =
        Vec::from_iter(config.into_iter().flat_map(|config| [config.disk, config.mirror]).flatten());
    let (members, partner) = match partner::plan(&elected, &disks, &selectors) {
        None => return Ok(Err(INCOMPLETE.to_owned())),
        Some(Plan::Both(both)) => (both.map(Some), None),
        Some(Plan::One { source, .. }) if record.headers_from.is_some() => {
            migrate::write_headers(&mut record, [Some(&source.disk.path), None])?;
            return Ok(Err("migrating its disks".to_owned()));
        }
        Some(Plan::One { role, source, partner }) => {
            let is_missing = record.members().any(|guid| halves.iter().all(|half| half.guid != guid));
            if !is_late && !is_given_up && (is_missing && !source.has_run_alone() || partner.is_err()) {
                return Ok(Err("waiting for the second disk of its mirror".to_owned()));
            }
            record.dm_raid.iter_mut().for_each(|mirror| mirror.drop_member(role ^ 1));
            record
                .raid
                .iter_mut()
                .filter(|_| is_given_up)
                .for_each(|it| (it.members, it.joining) = (vec![source.guid], None));
            (
                [0, 1].map(|it| (it == role).then_some(source)),
                (!is_given_up).then_some((role ^ 1, source, partner)),
            )
        }
    };
    let current = Vec::from_iter(members.into_iter().flatten());
    let joining = record.raid.as_ref().and_then(|raid| raid.joining);
    catch_up(
        early.host,
        &Vec::from_iter(current.iter().filter(|it| Some(it.guid) != joining).map(|it| &*it.disk.path)),
    )?;

    // The operator has answered the question by a boot without these disks.
    let answered = std::mem::take(&mut record.rivals);
    record.rejected.extend(answered.into_iter().filter(|guid| halves.iter().all(|half| half.guid != *guid)));
    record.rejected.drain(..record.rejected.len().saturating_sub(REJECTED_MAX));
    for half in current.iter().filter(|half| half.record != record) {
        record.store(&half.disk.path)?;
    }
    let paths = Vec::from_iter(current.iter().map(|half| half.disk.path.as_path()));
    let devices = match &record.dm_raid {
        Some(mirror) => mirror.start(&paths)?,
        None => {
            for path in &paths {
                let grown = prepare::grow(path, &volume::DATA, &mut early.notifier);
                grown.unwrap_or_else(|error| tracing::warn!(%error, "DATA keeps its size"));
            }
            md::start(&paths, partner.is_none())?
        }
    };
    found.paths = members.map(|half| half.map(|half| half.disk.path.clone()));
    early.status(OPENING);
    if let Some((role, source, partner)) = partner {
        let joined = partner.and_then(|partner| match record.dm_raid {
            Some(_) => Err(format!("{} joins when the disks migrate", partner.path.display())),
            None => join::join(source, partner, &mut record, &mut early.notifier)
                .map(|()| partner.path.clone())
                .map_err(|error| error.to_string()),
        });
        match joined {
            Ok(path) => early
                .status(&format!("rebuilding the mirror on {}", found.paths[role].insert(path).display())),
            Err(why) => drop(found.problems.insert(Task::Mirror, format!("the mirror has one disk: {why}"))),
        }
    }
    if found.paths().count() == 2 && record.raid.as_ref().is_some_and(|raid| raid.joining.is_some()) {
        found.problems.insert(Task::CopySystem, "the system is not on both disks yet".to_owned());
    }
    found.record = Some(record);
    Ok(Ok(devices))
}

/// Notes the question on each disk, and returns it.
fn ask(all: &[&Half]) -> Result<String, StorageError> {
    for half in all {
        let mut record = half.record.clone();
        record.rivals = all.iter().map(|it| it.guid).filter(|guid| *guid != half.guid).collect();
        record.rejected.retain(|guid| !record.rivals.contains(guid));
        if record != half.record {
            record.store(&half.disk.path)?;
        }
    }
    let names = choice::list(&Vec::from_iter(all.iter().map(|half| half.disk.clone())));
    Ok(format!(
        "waiting, because each disk of its mirror has run alone ({names}): boot once with only the one to keep"
    ))
}

/// The firmware may have started an old version from a stale disk. That version must not see the data.
fn catch_up(host: &Host, complete: &[&Path]) -> Result<(), StorageError> {
    let booted = observe::booted_disk()?.filter(|booted| !complete.contains(&booted.as_path()));
    let (Some(booted), Some(source)) = (booted, complete.first()) else { return Ok(()) };
    let failed = |error| {
        StorageError::Mirror(format!(
            "updating the system on the stale disk {}: {error}; detach it",
            booted.display()
        ))
    };
    if (host.catch_up)(source, &booted).map_err(failed)? {
        let reason = format!("{} had an old version", booted.display());
        tracing::warn!("{reason}");
        return Err(failed(host::shut_down(ShutdownKind::Reboot, reason)));
    }
    Ok(())
}
