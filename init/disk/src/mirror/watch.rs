//! Watches a running mirror: failed disks, rebuilds and scrubs.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use node_api::reply::{MirrorDisk, MirrorHealth};
use node_common::notify::Notifier;

use super::dm_raid;
use super::md::{self, ARRAYS};
use super::read_errors::ReadErrors;
use super::scrub::{self, Scrub};
use crate::StorageError;
use crate::system_disks::{SystemDisks, Task};

/// A copy of a disk counts as stale if it is older than this.
const COUNT_EVENTS: Duration = Duration::from_secs(10);
/// The kernel needs a moment between the two arrays.
const STALLED: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Watch {
    counted: Option<Instant>,
    /// Since when a rebuild makes no attempt.
    idle_since: Option<Instant>,
    scrub: Scrub,
    was_whole: bool,
    read_errors: ReadErrors,
}

/// Returns false unless the other disk has all data.
pub(crate) fn drop_member(disks: &mut SystemDisks, role: usize) -> bool {
    let (Some(path), Some(other), Some(record)) =
        (&disks.paths[role], &disks.paths[role ^ 1], &mut disks.record)
    else {
        return false;
    };
    let problem = format!("the mirror has one disk: {} has failed", path.display());
    if let Some(mirror) = &mut record.dm_raid {
        if dm_raid::is_behind(role ^ 1).unwrap_or(true) {
            return false;
        }
        mirror.drop_member(role);
    } else {
        if !has_data(other) || md::fail(path).is_err() {
            return false;
        }
    }
    disks.failed.extend(disks.paths[role].take());
    disks.problems.remove(&Task::CopySystem);
    disks.problems.insert(Task::Mirror, problem);
    true
}

fn has_data(disk: &Path) -> bool {
    ARRAYS.iter().all(|array| array.member(disk).is_in_sync)
}

fn name(disk: &Path) -> String {
    disk.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn unreadable_source(source: &Path) -> String {
    format!(
        "the rebuild has stopped, because {} has unreadable sectors: save the machine's data",
        source.display()
    )
}

/// The kernel marks a failed member on the other disk before it acknowledges a write, so no power cut comes too early.
pub(super) fn drop_failed(disks: &mut SystemDisks) -> Result<(), StorageError> {
    for role in 0..2 {
        let Some(path) = disks.paths[role].as_deref().filter(|_| disks.paths().count() == 2) else {
            continue;
        };
        let has_failed = match disks.record.as_ref().is_some_and(|record| record.dm_raid.is_some()) {
            true => dm_raid::is_behind(role)?,
            false => ARRAYS.iter().any(|array| array.member(path).is_faulty),
        };
        if has_failed && !drop_member(disks, role) {
            let problem = "neither disk of the mirror has all data: save the machine's data".to_owned();
            disks.problems.insert(Task::Mirror, problem);
        }
    }
    Ok(())
}

impl Watch {
    /// Returns the state of md's arrays, and what the operator should know besides the problems in `disks`.
    pub(crate) fn poll(
        &mut self,
        disks: &mut SystemDisks,
        notifier: &mut Notifier,
    ) -> Result<(Option<MirrorHealth>, Vec<String>), StorageError> {
        drop_failed(disks)?;
        let seen = BTreeSet::from_iter(disks.paths.iter().flatten().chain(&disks.failed).cloned());
        let has_system = !disks.problems.contains_key(&Task::CopySystem) && disks.paths().count() == 2;
        let Some(record) = disks.record.as_mut() else { return Ok((None, Vec::new())) };
        let is_wanted = record.config().is_none_or(|config| config.mirror.is_some());
        let Some(raid) = record.raid.as_mut().filter(|_| is_wanted) else { return Ok((None, Vec::new())) };
        if self.counted.is_none_or(|at| at.elapsed() >= COUNT_EVENTS) {
            ARRAYS[0].count_events()?;
            self.counted = Some(Instant::now());
        }
        let is_equal = md::is_whole() && ARRAYS.iter().all(|array| array.attribute("resync_start") == "none");
        // A member with an old system would pass it on to the other one.
        if is_equal && has_system {
            raid.joining = None;
            if !std::mem::replace(&mut self.was_whole, true) {
                notifier.status("the mirror is whole");
            }
        }
        let is_rebuilding = raid.joining.is_some() && seen.len() == 2;
        self.read_errors.update(&Vec::from_iter(seen.iter().map(|disk| name(disk))));
        let source = disks.paths().find(|disk| self.read_errors.of(&name(disk)) > 0).map(unreadable_source);
        let is_source_at_fault = source.is_some() && is_rebuilding && disks.paths().count() == 1;
        disks.problems.extend(source.filter(|_| is_source_at_fault).map(|problem| (Task::Mirror, problem)));
        let mut problems = Vec::from_iter(self.copying(disks, is_equal));
        let disk_health = |path: &Path| MirrorDisk {
            name: name(path),
            has_failed: !is_source_at_fault && ARRAYS.iter().any(|array| array.member(path).is_faulty),
            read_errors: self
                .read_errors
                .of(&name(path))
                .max(ARRAYS.iter().map(|array| array.member(path).repaired).sum()),
        };
        let health = MirrorHealth {
            disks: seen.iter().map(|path| disk_health(path)).collect(),
            is_whole: is_equal,
            mismatched_bytes: scrub::mismatched_bytes(),
        };
        problems.extend(findings(&health));
        let of_scrub = self.scrub.poll(is_equal, notifier);
        problems.extend(of_scrub.unwrap_or_else(|error| Some(format!("scrubbing the mirror: {error}"))));
        Ok((Some(health), problems))
    }

    fn copying(&mut self, disks: &SystemDisks, is_equal: bool) -> Option<String> {
        if is_equal || disks.paths().count() < 2 {
            return None;
        }
        self.idle_since = md::is_idle().then(|| self.idle_since.unwrap_or_else(Instant::now));
        if let Some(source) = disks.paths().find(|path| has_data(path))
            && self.idle_since.is_some_and(|since| since.elapsed() > STALLED)
        {
            return Some(unreadable_source(source));
        }
        let progress = ARRAYS[1].attribute("sync_completed");
        let number = |text: &str| text.parse::<u64>().ok();
        let percent = progress
            .split_once(" / ")
            .and_then(|(done, all)| number(done)?.saturating_mul(100).checked_div(number(all)?));
        let doing = if md::is_whole() { "resynchronised" } else { "rebuilt" };
        Some(format!("the mirror is being {doing}: {} %", percent.unwrap_or(0)))
    }
}

fn findings(health: &MirrorHealth) -> impl Iterator<Item = String> {
    let unreadable = health.disks.iter().filter(|disk| disk.read_errors > 0);
    let unreadable =
        unreadable.map(|disk| format!("/dev/{} has had unreadable sectors: replace that disk", disk.name));
    let differing = health.mismatched_bytes >> 10;
    unreadable.chain(
        (differing > 0)
            .then(|| format!("the disks of the mirror differ in up to {differing} KiB: see slipway disks")),
    )
}
