//! Mirrors STATE and DATA on two disks. Members join at boot, and leave when they fail.

mod array;
mod plan;
mod survivor;

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use gptman::GPT;
use image_format::disk::{DATA, META};
use node_common::disks;

pub(crate) use self::array::mirror_root;
pub(crate) use self::plan::Mirror;
use self::plan::{Guid, Half, Plan};
use self::survivor::Survivor;
use super::content::Content;
use super::early::{Early, OPENING};
use super::record::Record;
use super::system_disks::{SystemDisks, Task};
use super::{StorageError, device, find_partition, format, observe, partitioning, prepare};
use crate::health;
use crate::update::replica;

/// A disk may only be slow.
const PATIENCE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_secs(1);

/// The mirror that a disk belongs to, or has belonged to.
pub(super) fn id(disk: &Path) -> Option<Guid> {
    Some(Record::load(disk).ok()??.mirror?.id)
}

/// Returns the devices of STATE and DATA, or `None` without a mirror. `found` has one disk before, and the members afterwards.
pub(super) fn assemble(
    first: &Path,
    found: &mut SystemDisks,
    early: &mut Early,
) -> Result<Option<[PathBuf; 2]>, StorageError> {
    let Some(record) = &mut found.record else { return Ok(None) };
    if record.mirror.is_none() && record.config().is_some_and(|config| config.mirror.is_some()) {
        if disks::partition(&observe::sysfs(first), META.name).map_err(device("listing", first))?.is_none() {
            let problem = format!(
                "{} was partitioned without space for a mirror: slipway reset partitions it again",
                first.display()
            );
            found.problems.insert(Task::Mirror, problem);
            return Ok(None);
        }
        record.mirror = Some(Mirror::new(guid(first)?, format::size(&find_partition(first, DATA.name)?)?));
        record.store(first)?;
    }
    let (Some(Mirror { id, .. }), record) = (record.mirror.clone(), record.clone()) else { return Ok(None) };
    array::stop()?;
    let started = Instant::now();
    loop {
        let is_late = started.elapsed() > PATIENCE;
        match attempt(id, is_late, found)? {
            Ok(devices) => {
                let rebuilding = found
                    .record
                    .as_ref()
                    .and_then(|it| found.paths[it.mirror.as_ref()?.rebuilding?].as_ref());
                early.status(&rebuilding.map_or(OPENING.to_owned(), |disk| {
                    format!("rebuilding the mirror on {}", disk.display())
                }));
                return Ok(Some(devices));
            }
            Err(state) if is_late => {
                early.go_online(&record);
                early.problem(&state, None);
            }
            Err(state) => early.status(&state),
        }
        thread::sleep(POLL);
    }
}

/// The inner error says what the machine waits for.
fn attempt(
    id: Guid,
    is_late: bool,
    found: &mut SystemDisks,
) -> Result<Result<[PathBuf; 2], String>, StorageError> {
    let disks = observe::list_disks();
    let mut all = Vec::from_iter(disks.iter().filter_map(|disk| {
        let record = Record::load(&disk.path).ok()??;
        let mirror = record.mirror.clone().filter(|mirror| {
            mirror.id == id && matches!(disk.content, Content::Slipway | Content::Reset(_))
        })?;
        Some((Half { disk: disk.clone(), guid: guid(&disk.path).ok()?, mirror }, record))
    }));
    all.sort_by_key(|(_, record)| std::cmp::Reverse(record.serial));
    let halves = Vec::from_iter(all.iter().map(|(half, _)| half.clone()));
    let newest = plan::newest(&halves).and_then(|newest| all.iter().find(|(half, _)| half == newest));
    let Some((Half { mirror, .. }, record)) = newest.cloned() else { return ask(&all).map(Err) };
    let selectors =
        Vec::from_iter(record.config().into_iter().flat_map(|config| [config.disk, config.mirror]).flatten());
    let (member, source, partner) = match plan::plan(&mirror, &halves, &disks, &selectors) {
        Plan::Incomplete => {
            return Ok(Err(
                "waiting for the other disk of its mirror: this one was not rebuilt yet".to_owned()
            ));
        }
        Plan::Both(both) => {
            let paths = both.map(|disk| disk.path.as_path());
            catch_up(&paths)?;
            // A power cut may have come between the two records.
            for (half, _) in all.iter().filter(|(half, own)| both.contains(&&half.disk) && *own != record) {
                record
                    .store(&half.disk.path)
                    .unwrap_or_else(|error| tracing::warn!(%error, "updating a member"));
            }
            (found.paths, found.record) = (paths.map(|path| Some(path.to_owned())), Some(record));
            return array::start(paths, None, mirror.data_bytes).map(Ok);
        }
        Plan::One { member, source, partner } => (member, &source.path, partner),
    };
    let is_given_up = record.config().is_some_and(|config| config.mirror.is_none());
    let is_missing =
        mirror.members[member ^ 1].is_some_and(|guid| halves.iter().all(|half| half.guid != guid));
    if !is_late && !is_given_up && (is_missing || partner.is_err()) {
        return Ok(Err("waiting for the second disk of its mirror".to_owned()));
    }
    catch_up(&[source])?;
    let mut survivor = Survivor { disk: source, member, mirror, record };
    if is_given_up {
        survivor.mirror.data_bytes = format::size(&find_partition(source, DATA.name)?)?;
    } else {
        match partner.map_err(StorageError::Mirror).and_then(|partner| survivor.rebuild(partner, found)) {
            Ok(devices) => return Ok(Ok(devices)),
            Err(error) => found.problems.insert(Task::Mirror, format!("the mirror has one disk: {error}")),
        };
    }
    survivor.run_alone(found).map(Ok)
}

/// Notes the question on each disk, and returns it.
fn ask(all: &[(Half, Record)]) -> Result<String, StorageError> {
    for (half, record) in all {
        let mut mirror = half.mirror.clone();
        mirror.rivals =
            all.iter().map(|(it, _)| it.mirror.last()).filter(|last| *last != half.mirror.last()).collect();
        if mirror != half.mirror {
            Record { mirror: Some(mirror), ..record.clone() }.store(&half.disk.path)?;
        }
    }
    let names = super::choice::list(&Vec::from_iter(all.iter().map(|(half, _)| half.disk.clone())));
    Ok(format!(
        "waiting, because each disk of its mirror has run alone ({names}): boot once with only the one to keep"
    ))
}

/// The firmware may have started an old version from a stale disk. That version must not see the data.
fn catch_up(complete: &[&Path]) -> Result<(), StorageError> {
    let booted = observe::booted_disk()?.filter(|booted| !complete.contains(&booted.as_path()));
    let (Some(booted), Some(source)) = (booted, complete.first()) else { return Ok(()) };
    let failed = |error| {
        StorageError::Mirror(format!(
            "updating the system on the stale disk {}: {error}; detach it",
            booted.display()
        ))
    };
    if replica::catch_up(source, &booted).map_err(|error| failed(error.to_string()))? {
        let reason = format!("{} had an old version", booted.display());
        tracing::warn!("{reason}");
        health::reboot(reason).map_err(failed)?;
        loop {
            thread::park();
        }
    }
    Ok(())
}

fn guid(path: &Path) -> Result<Guid, StorageError> {
    let (mut disk, _, sector_size) = prepare::open(path)?;
    Ok(GPT::read_from(&mut disk, sector_size)
        .map_err(|error| partitioning(path)(error.into()))?
        .header
        .disk_guid)
}

/// Notes failed and rebuilt members in the record. Returns what the operator should know besides.
///
/// The kernel marks a failed member on the other disk before it acknowledges a write, so no power cut comes too early.
pub(crate) fn watch(disks: &mut SystemDisks) -> Result<Option<String>, StorageError> {
    if disks.paths().count() < 2 {
        return Ok(None);
    }
    let array::Health { has_failed, copied } = array::health()?;
    if let Some(member) = has_failed.iter().position(|it| *it) {
        let is_dropped = has_failed != [true; 2] && disks.drop_member(member);
        return Ok(
            (!is_dropped).then(|| "no disk of the mirror is whole: save the machine's data".to_owned())
        );
    }
    // A member with an old system would pass it on to the other one.
    if copied.is_none()
        && !disks.problems.contains_key(&Task::CopySystem)
        && let Some(mirror) = disks.record.as_mut().and_then(|record| record.mirror.as_mut())
    {
        mirror.finish_rebuild();
    }
    Ok(copied.map(|percent| format!("the mirror is being rebuilt: {percent} %")))
}
