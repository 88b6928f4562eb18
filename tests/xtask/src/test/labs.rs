//! Keeps the labs of workers apart, and stops them at the end of a run.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

use crate::run::{slipway_path, target_dir};

/// Waits for the end of its input. The pause is for a lab that was just starting.
const STOP_LABS: &str = r#"
read -r _
sleep 1
for lab in "$1"/*/slipway/labs/*; do
    test -d "$lab" && XDG_STATE_HOME="${lab%/slipway/labs/*}" "$0" lab down "${lab##*/}"
done
test -z "$2" || "$0" lab down "$2"
"#;

fn directory() -> PathBuf {
    target_dir().join("labs")
}

/// Tests choose the names of their labs, so each worker has its own `XDG_STATE_HOME`.
pub fn state_home(worker: usize) -> PathBuf {
    directory().join(worker.to_string())
}

/// A process that stops the labs when xtask ends in any way. Labs are detached, so Ctrl-C does not reach them.
#[derive(Debug)]
pub struct Guard(Child);

impl Guard {
    /// Waits for other runs in this checkout. `users_lab` is one more lab to stop, outside the workers' directories.
    pub fn start(users_lab: Option<&str>) -> Result<Self> {
        Self::start_in(&directory(), &slipway_path(), users_lab).context("preparing the directory of labs")
    }

    fn start_in(directory: &Path, slipway: &Path, users_lab: Option<&str>) -> Result<Self> {
        fs::create_dir_all(directory)?;
        let lock = File::create(directory.join("lock"))?;
        if lock.try_lock().is_err() {
            eprintln!("xtask: waiting for another test run, which uses out/ and {}", directory.display());
            lock.lock()?;
        }
        let mut guard = Command::new("sh");
        guard.args(["-c", STOP_LABS]).args([slipway, directory]).args(users_lab).process_group(0);
        // The process holds the lock as its output, so that it cannot stop the labs of the next run.
        Ok(Self(guard.stdin(Stdio::piped()).stdout(lock).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // `wait` closes the input first.
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guard_holds_the_lock_and_stops_the_labs_of_all_workers() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path| directory.path().join(path);
        for lab in ["0/slipway/labs/a", "1/slipway/labs/b"] {
            fs::create_dir_all(at(lab)).unwrap();
        }
        let guard = Guard::start_in(directory.path(), Path::new("echo"), Some("c")).unwrap();
        assert!(matches!(File::open(at("lock")).unwrap().try_lock(), Err(fs::TryLockError::WouldBlock)));
        drop(guard);
        assert_eq!(fs::read_to_string(at("lock")).unwrap(), "lab down a\nlab down b\nlab down c\n");
    }
}
