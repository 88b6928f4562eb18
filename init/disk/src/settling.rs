//! Decides when all disks of the machine have been found.
//!
//! The devices agent is ready before: it has loaded all drivers, and loading one takes until its controllers have been
//! scanned, for minutes with SAS. Later disks come from further devices, such as USB hubs, one after the other. So the list is
//! complete when the kernel has not reported any device, driver or disk for some time.

use std::fs;
use std::time::{Duration, Instant};

/// Number of the kernel's last event about a device.
const EVENTS: &str = "/sys/kernel/uevent_seqnum";
const QUIET: Duration = Duration::from_secs(5);
/// A defective device may report events forever.
const LONGEST: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct Settling {
    /// The last event, and when it and the first one were seen.
    last: Option<(String, Instant, Instant)>,
}

impl Settling {
    pub(super) fn is_over(&mut self) -> bool {
        self.update(&fs::read_to_string(EVENTS).unwrap_or_default(), Instant::now())
    }

    fn update(&mut self, event: &str, now: Instant) -> bool {
        let (last, since, first) = self.last.get_or_insert_with(|| (event.to_owned(), now, now));
        if last != event {
            event.clone_into(last);
            *since = now;
        }
        now.saturating_duration_since(*since) >= QUIET || now.saturating_duration_since(*first) >= LONGEST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_complete_when_no_device_was_reported_for_some_time() {
        let (mut settling, start) = (Settling::default(), Instant::now());
        let mut at = |seconds, event: &str| settling.update(event, start + Duration::from_secs(seconds));
        assert!(!at(0, "700") && !at(4, "700"));
        // A controller appears, and its disks later.
        assert!(!at(4, "701") && !at(8, "702") && !at(12, "702"));
        assert!(at(13, "702"));
        assert!(!at(14, "703"), "a disk was plugged in");
    }

    #[test]
    fn a_device_that_never_stops_reporting_does_not_stop_the_boot() {
        let (mut settling, start) = (Settling::default(), Instant::now());
        let over = (0..400)
            .find(|second| settling.update(&second.to_string(), start + Duration::from_secs(*second)));
        assert_eq!(over, Some(300));
    }
}
