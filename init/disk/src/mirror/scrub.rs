//! Reads both disks once a month. The kernel repairs unreadable sectors, and counts differences.

use node_common::files;
use node_common::notify::Notifier;

use super::md::{self, ARRAYS, Array};
use crate::StorageError;
use crate::agent::period;

/// Has the month of the last complete scrub.
const SCRUBBED: &str = "/var/lib/slipway-scrubbed";
const MONTH: i64 = 30 * 24 * 3600;
/// A limit beyond the end of any array. The kernel sets `sync_max` back to "max" only if a scrub reaches the end.
const NO_LIMIT: &str = "1152921504606846976";

#[derive(Debug, Default)]
pub(super) enum Scrub {
    #[default]
    Idle,
    Running,
    /// In this month. The next attempt is in the next month or boot, because the cause is usually still there.
    Aborted(String),
}

impl Scrub {
    /// Returns a problem for the operator.
    pub(super) fn poll(
        &mut self,
        is_equal: bool,
        notifier: &mut Notifier,
    ) -> Result<Option<String>, StorageError> {
        if !is_equal {
            *self = Self::Idle;
        }
        let Some(month) = period(MONTH)?.filter(|_| is_equal && md::is_idle()) else { return Ok(None) };
        let (month, last) = (month.to_string(), files::read_text(SCRUBBED.as_ref(), 64).ok());
        match self {
            Self::Running if ARRAYS.iter().all(|array| array.attribute("sync_max") == "max") => {
                notifier.status(&format!("scrubbed the mirror: {} bytes differ", mismatched_bytes()));
                *self = Self::Idle;
            }
            Self::Running => *self = Self::Aborted(month.clone()),
            Self::Aborted(when) if *when == month => {}
            _ if last.is_some_and(|last| last.trim() != month) => {
                ARRAYS.into_iter().try_for_each(start)?;
                *self = Self::Running;
            }
            _ => *self = Self::Idle,
        }
        match self {
            Self::Idle => Ok(files::replace(SCRUBBED.as_ref(), month.as_bytes(), 0o600).map(|_| None)?),
            Self::Running => Ok(None),
            Self::Aborted(_) => {
                Ok(Some("the scrub of the mirror has stopped before the end: see slipway dmesg".to_owned()))
            }
        }
    }
}

/// After an interrupted scrub, the kernel would continue where that one stopped.
fn start(array: Array) -> Result<(), StorageError> {
    let settings = [("sync_min", "0"), ("sync_max", NO_LIMIT), ("sync_action", "check")];
    settings.into_iter().try_for_each(|(name, value)| array.set(name, value))
}

pub(super) fn mismatched_bytes() -> u64 {
    let sectors = |array: &Array| {
        let count = array.attribute("mismatch_cnt").parse::<u64>().ok();
        count.filter(|_| array.attribute("last_sync_action") == "check")
    };
    ARRAYS.iter().filter_map(sectors).sum::<u64>().saturating_mul(512)
}
