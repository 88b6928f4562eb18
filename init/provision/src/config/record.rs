//! The trial of the newest config: for the node API, and on the disk for the boot after a power cut.

use std::path::Path;

use node_api::reply::{ConfigTrial, TrialPhase};
use node_common::files::{self, FileError};
use node_common::paths;

const STORED: &str = "/state/config/trial.json";
const SIZE_MAX: u64 = 64 * 1024;

/// The config that the machine has tried last, if it has not kept one since.
pub(super) fn load() -> Option<ConfigTrial> {
    serde_json::from_slice(&files::read(Path::new(STORED), SIZE_MAX).ok()?).ok()
}

/// Stores how the trial has ended if the machine boots next.
pub(super) fn store(trial: &ConfigTrial) -> Result<(), FileError> {
    let reason = match trial.phase {
        TrialPhase::Trial => "the trial was interrupted, for example by a power cut".to_owned(),
        _ => trial.reason.clone(),
    };
    write(STORED, &ConfigTrial { phase: TrialPhase::RolledBack, reason, ..trial.clone() })
}

pub(super) fn publish(trial: &ConfigTrial) -> Result<(), FileError> {
    write(paths::CONFIG_TRIAL, trial)
}

pub(super) fn remove() -> Result<(), FileError> {
    [STORED, paths::CONFIG_TRIAL].into_iter().try_for_each(|path| files::remove(Path::new(path)).map(drop))
}

fn write(path: &str, trial: &ConfigTrial) -> Result<(), FileError> {
    // This type always encodes.
    files::replace(Path::new(path), &serde_json::to_vec(trial).unwrap_or_default(), 0o644).map(drop)
}
