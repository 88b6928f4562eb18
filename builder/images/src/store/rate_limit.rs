//! Waits for servers that limit the rate of requests, as Debian's snapshot archive does.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;

/// The longest total wait for one file.
const PATIENCE: Duration = Duration::from_mins(10);
/// Bounds the number of requests to a server that asks for no wait.
const DELAY_MIN: Duration = Duration::from_secs(1);
/// Caps the backoff for servers that name no time.
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// Parses `Retry-After`, which has seconds or a date.
pub(super) fn retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
    Some(date.duration_since(now).try_into().unwrap_or_default())
}

/// The next wait of a download that has `waited` before. `None`: give up.
pub(super) fn delay(asked: Option<Duration>, waited: Duration) -> Option<Duration> {
    let delay = asked.unwrap_or(waited.min(BACKOFF_MAX)).max(DELAY_MIN);
    (waited.saturating_add(delay) <= PATIENCE).then_some(delay)
}

/// A pause of all parallel downloads: a server counts the requests of a client, not those for a file.
#[derive(Debug, Clone, Default)]
pub(super) struct Pause(Arc<Mutex<Option<Instant>>>);

impl Pause {
    pub(super) fn extend(&self, delay: Duration) {
        let mut end = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if end.is_none_or(|end| end <= now) {
            tracing::warn!(seconds = delay.as_secs(), "the server limits the rate of requests: waiting");
        }
        *end = (*end).max(Some(now + delay));
    }

    pub(super) fn wait(&self) {
        let end = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(end) = end {
            std::thread::sleep(end.saturating_duration_since(Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let parse =
            |text| retry_after(text, "2026-12-26T10:00:00Z".parse().unwrap()).map(|time| time.as_secs());
        assert_eq!(parse("5"), Some(5));
        assert_eq!(parse("Sat, 26 Dec 2026 10:00:30 GMT"), Some(30));
        assert_eq!(parse("Sat, 26 Dec 2026 09:00:00 GMT"), Some(0));
        assert_eq!(parse("soon"), None);
    }

    #[test]
    fn waits_grow_and_end() {
        let (mut waited, mut delays) = (Duration::ZERO, Vec::new());
        while let Some(next) = delay(None, waited) {
            waited += next;
            delays.push(next.as_secs());
        }
        assert_eq!(delays[..9], [1, 1, 2, 4, 8, 16, 32, 60, 60]);
        assert!(waited <= PATIENCE);
        assert_eq!(delay(Some(Duration::ZERO), Duration::ZERO), Some(DELAY_MIN));
        assert_eq!(delay(Some(Duration::MAX), DELAY_MIN), None);
    }
}
