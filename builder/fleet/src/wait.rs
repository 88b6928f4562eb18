//! Waits for a condition.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_secs(1);

/// Repeats a check until it succeeds. Returns its last error if that takes longer than `limit`.
pub(crate) async fn until(limit: Duration, mut check: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + limit;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => sleep(POLL).await,
            outcome => return outcome,
        }
    }
}
