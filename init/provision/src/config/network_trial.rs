//! A trial of network settings. The trial of the whole config begins after the operator has reached the machine with them.

use std::time::{Duration, Instant};

use node_api::limits::CONFIRM_WITHIN;

/// A confirmation in this time may have been sent over the old network.
const SETTLE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct NetworkTrial {
    pub serial: u64,
    started: Instant,
    in_use_since: Option<Instant>,
}

impl NetworkTrial {
    pub(super) fn new(serial: u64, now: Instant) -> Self {
        Self { serial, started: now, in_use_since: None }
    }

    /// The network agent has made the new settings.
    pub(super) fn note_in_use(&mut self, now: Instant) {
        self.in_use_since.get_or_insert(now);
    }

    pub(super) fn can_be_confirmed(&self, now: Instant) -> bool {
        self.in_use_since.is_some_and(|since| now.duration_since(since) >= SETTLE)
    }

    pub(super) fn left(&self, now: Instant) -> Duration {
        CONFIRM_WITHIN.saturating_sub(now.duration_since(self.started))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_counts_only_after_the_old_network_is_gone() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut trial = NetworkTrial::new(2, start);
        assert!(!trial.can_be_confirmed(at(20)));
        trial.note_in_use(at(20));
        trial.note_in_use(at(22));
        assert!(!trial.can_be_confirmed(at(22)) && trial.can_be_confirmed(at(23)));
        assert!(!trial.left(at(59)).is_zero() && trial.left(at(60)).is_zero());
    }
}
