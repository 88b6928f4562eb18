//! Waits for a condition, with a timeout.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// Enough for one step of a cluster under User-mode Linux.
pub const TIMEOUT: Duration = Duration::from_secs(240);
const INTERVAL: Duration = Duration::from_millis(250);

/// Calls `check` until it returns `Ok`. After `timeout` the last error is returned.
pub fn until<T>(condition: &str, timeout: Duration, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match check() {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() > deadline => {
                return Err(error)
                    .with_context(|| format!("timed out after {} s: {condition}", timeout.as_secs()));
            }
            Err(_) => std::thread::sleep(INTERVAL),
        }
    }
}
