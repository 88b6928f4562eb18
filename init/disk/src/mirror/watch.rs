//! Watches a running mirror: failed disks, rebuilds and scrubs.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use node_api::reply::{MirrorDisk, MirrorHealth};
use node_common::files;
use node_common::notify::Notifier;

use super::dm_raid;
use super::md::{self, ARRAYS, Array};
use super::read_errors::ReadErrors;
use crate::StorageError;
use crate::agent::period;
use crate::system_disks::{SystemDisks, Task};

/// A copy of a disk counts as stale if it is older than this.
const COUNT_EVENTS: Duration = Duration::from_secs(10);
/// The kernel needs a moment between the two arrays.
const STALLED: Duration = Duration::from_secs(10);
/// Has the month of the last scrub.
const SCRUBBED: &str = "/var/lib/slipway-scrubbed";
const MONTH: i64 = 30 * 24 * 3600;

#[derive(Debug, Default)]
pub(crate) struct Watch {
    counted: Option<Instant>,
    /// Since when a rebuild makes no attempt.
    idle_since: Option<Instant>,
    is_scrubbing: bool,
    was_whole: bool,
    read_errors: ReadErrors,
    /// Also those that have failed since.
    seen: Vec<PathBuf>,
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
    disks.paths[role] = None;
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
        if self.seen.is_empty() {
            self.seen = disks.paths().map(Path::to_owned).collect();
        }
        drop_failed(disks)?;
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
        let is_rebuilding = raid.joining.is_some() && self.seen.len() == 2;
        self.read_errors.update(&Vec::from_iter(self.seen.iter().map(|disk| name(disk))));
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
            disks: self.seen.iter().map(|path| disk_health(path)).collect(),
            is_whole: is_equal,
            mismatched_bytes: mismatched_bytes(),
        };
        problems.extend(findings(&health));
        if let Err(error) = self.scrub(is_equal, notifier) {
            problems.push(format!("scrubbing the mirror: {error}"));
        }
        Ok((Some(health), problems))
    }

    fn copying(&mut self, disks: &SystemDisks, is_equal: bool) -> Option<String> {
        if is_equal || disks.paths().count() < 2 {
            return None;
        }
        self.idle_since = is_idle().then(|| self.idle_since.unwrap_or_else(Instant::now));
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

    /// Reads both disks once a month. The kernel repairs unreadable sectors, and counts differences.
    fn scrub(&mut self, is_equal: bool, notifier: &mut Notifier) -> Result<(), StorageError> {
        self.is_scrubbing &= is_equal;
        let Some(month) = period(MONTH)?.filter(|_| is_equal && is_idle()) else { return Ok(()) };
        let (month, last) = (month.to_string(), files::read_text(SCRUBBED.as_ref(), 64).ok());
        if std::mem::take(&mut self.is_scrubbing) {
            notifier.status(&format!("scrubbed the mirror: {} bytes differ", mismatched_bytes()));
        } else if last.is_some_and(|last| last.trim() != month) {
            ARRAYS.iter().try_for_each(|array| array.set("sync_action", "check"))?;
            self.is_scrubbing = true;
            return Ok(());
        }
        Ok(files::replace(SCRUBBED.as_ref(), month.as_bytes(), 0o600).map(drop)?)
    }
}

fn is_idle() -> bool {
    ARRAYS.iter().all(|array| array.attribute("sync_action") == "idle")
}

fn mismatched_bytes() -> u64 {
    let sectors = |array: &Array| {
        array
            .attribute("mismatch_cnt")
            .parse::<u64>()
            .ok()
            .filter(|_| array.attribute("last_sync_action") == "check")
    };
    ARRAYS.iter().filter_map(sectors).sum::<u64>().saturating_mul(512)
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
