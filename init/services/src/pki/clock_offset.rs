//! Notices that the clock was set back.

use std::time::Duration;

use jiff::Timestamp;
use node_common::monotonic::Monotonic;

/// API servers accept tokens that start up to a minute later.
const TOLERANCE: Duration = Duration::from_mins(1);

/// The time of boot by the clock, in milliseconds since 1970.
#[derive(Debug)]
pub(super) struct ClockOffset(i64);

impl ClockOffset {
    pub(super) fn now() -> Self {
        let uptime = i64::try_from(Monotonic::now().millis()).unwrap_or(i64::MAX);
        Self(Timestamp::now().as_millisecond().saturating_sub(uptime))
    }

    /// Whether the clock was set back since the last call.
    pub(super) fn went_back(&mut self) -> bool {
        self.change_to(Self::now())
    }

    fn change_to(&mut self, now: Self) -> bool {
        let back = u64::try_from(self.0.saturating_sub(now.0)).map_or(Duration::ZERO, Duration::from_millis);
        *self = now;
        back > TOLERANCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_goes_back_by_more_than_a_minute_counts() {
        let mut offset = ClockOffset(7_200_000);
        assert!(!offset.change_to(ClockOffset(7_200_500)));
        assert!(!offset.change_to(ClockOffset(7_190_000)));
        assert!(offset.change_to(ClockOffset(0)));
        assert!(!offset.change_to(ClockOffset(0)));
        assert!(!offset.change_to(ClockOffset(3_600_000)));
    }
}
