//! The phases of a shutdown and their deadlines.
//!
//! A phase ends when its work is done, when its own time is over, or when later phases need the remaining time. So the
//! machine reboots within the total time even if services, mounts and disks hang.

use std::time::Duration;

use machine_config::shutdown::GRACE_MAX;
use node_common::control::message::ShutdownKind;
use node_common::monotonic::Monotonic;
use serde::{Deserialize, Serialize};

const TOTAL: Duration = Duration::from_secs(300);
const TOTAL_AFTER_CRASH: Duration = Duration::from_secs(30);
/// From the end of the total time to the reset by the watchdog.
const WATCHDOG_MARGIN: Duration = Duration::from_secs(60);
/// Between two looks at processes for which there is no event.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Ctrl-Alt-Del this often within [`BURST_WITHIN`] ends the patience with services, as in systemd.
const BURST: usize = 7;
const BURST_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The kubelet stops its pods.
    Announce,
    /// Services stop, dependents first.
    Stop,
    /// All processes that are left are killed.
    Kill,
    /// If a client observes the shutdown, apid syncs the disks and tells it.
    Report,
    /// Services with `until-end` stop: apid, probed, and logd after its last write.
    StopLast,
    Unmount,
    Sync,
    Reboot,
}

impl Phase {
    const ALL: [Phase; 8] = [
        Phase::Announce,
        Phase::Stop,
        Phase::Kill,
        Phase::Report,
        Phase::StopLast,
        Phase::Unmount,
        Phase::Sync,
        Phase::Reboot,
    ];

    fn limit(self, trigger: Trigger) -> Duration {
        let seconds = match (self, trigger) {
            (Phase::Announce, _) => 60,
            (Phase::Stop, _) => 180,
            (Phase::Kill, _) | (Phase::StopLast, Trigger::Request) => 5,
            (Phase::StopLast, Trigger::Crash) => 2,
            (Phase::Report | Phase::Unmount, Trigger::Request) => 60,
            (Phase::Unmount, Trigger::Crash) => 12,
            (Phase::Sync, Trigger::Request) => 30,
            (Phase::Sync, Trigger::Crash) => 10,
            (Phase::Report, Trigger::Crash) | (Phase::Reboot, _) => 0,
        };
        Duration::from_secs(seconds)
    }

    fn next(self) -> Option<Phase> {
        Self::ALL.into_iter().find(|phase| *phase > self)
    }

    /// The time that later phases need. Announce and Stop share the remaining time.
    fn reserve(self, trigger: Trigger) -> Duration {
        let later = Self::ALL.into_iter().filter(|phase| *phase > self && *phase > Phase::Stop);
        later.map(|phase| phase.limit(trigger)).sum()
    }
}

/// Why the machine shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trigger {
    Request,
    /// PID 1 has crashed too often: services get no time to stop.
    Crash,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShutdownSequence {
    kind: ShutdownKind,
    trigger: Trigger,
    phase: Phase,
    end_of_phase: Monotonic,
    end: Monotonic,
    is_extended: bool,
}

impl ShutdownSequence {
    #[must_use]
    pub fn begin(kind: ShutdownKind, trigger: Trigger, now: Monotonic) -> Self {
        let (total, phase) = match trigger {
            Trigger::Request => (TOTAL, Phase::Announce),
            Trigger::Crash => (TOTAL_AFTER_CRASH, Phase::Kill),
        };
        let mut sequence =
            Self { kind, trigger, phase, end_of_phase: now, end: now.after(total), is_extended: false };
        sequence.enter(phase, now);
        sequence
    }

    #[must_use]
    pub fn kind(&self) -> ShutdownKind {
        self.kind
    }

    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The latest start of the next phase.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        (self.phase != Phase::Reboot).then_some(self.end_of_phase)
    }

    /// The time at which the hardware watchdog resets the machine.
    #[must_use]
    pub fn watchdog_expires(&self) -> Monotonic {
        self.end.after(WATCHDOG_MARGIN)
    }

    #[must_use]
    pub fn poll_interval(&self) -> Option<Duration> {
        (self.phase == Phase::Kill).then_some(POLL_INTERVAL)
    }

    fn enter(&mut self, phase: Phase, now: Monotonic) {
        self.phase = phase;
        let latest = self.end.before(phase.reserve(self.trigger));
        self.end_of_phase = now.after(phase.limit(self.trigger)).min(latest.max(now));
    }

    /// Enters the next phase if `is_done`, or if the time of this one is over. Returns whether it did.
    pub fn advance(&mut self, is_done: bool, now: Monotonic) -> bool {
        let is_over = self.deadline().is_some_and(|deadline| deadline <= now);
        match self.phase.next().filter(|_| is_done || is_over) {
            Some(next) => {
                self.enter(next, now);
                true
            }
            None => false,
        }
    }

    /// Gives pods more time, without taking it from later phases.
    pub fn extend(&mut self, by: Duration) {
        if self.phase == Phase::Announce && !std::mem::replace(&mut self.is_extended, true) {
            let by = by.min(GRACE_MAX);
            (self.end_of_phase, self.end) = (self.end_of_phase.after(by), self.end.after(by));
        }
    }

    /// Gives services no more time to stop. Returns whether they had any left.
    pub fn hurry(&mut self, now: Monotonic) -> bool {
        let has_time_left = self.phase < Phase::Kill;
        if has_time_left {
            self.enter(Phase::Kill, now);
        }
        has_time_left
    }
}

/// Detects repeated Ctrl-Alt-Del.
#[derive(Debug, Default)]
pub struct CtrlAltDelBurst(Vec<Monotonic>);

impl CtrlAltDelBurst {
    /// Counts a press; whether it completes a burst.
    pub fn press(&mut self, now: Monotonic) -> bool {
        self.0.retain(|at| now.since(*at) <= BURST_WITHIN);
        self.0.truncate(BURST);
        self.0.push(now);
        self.0.len() >= BURST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_millis(seconds * 1000)
    }

    #[test]
    fn a_machine_reboots_within_the_total_time_even_if_every_phase_hangs() {
        for (trigger, total) in [(Trigger::Request, TOTAL), (Trigger::Crash, TOTAL_AFTER_CRASH)] {
            let mut sequence = ShutdownSequence::begin(ShutdownKind::PowerOff, trigger, at(0));
            let mut now = at(0);
            while let Some(deadline) = sequence.deadline() {
                assert!(deadline >= now);
                now = deadline;
                sequence.advance(false, now);
            }
            assert!(now <= at(total.as_secs()), "{trigger:?}: {now}");
            assert_eq!(sequence.watchdog_expires(), at(total.as_secs() + 60), "{trigger:?}");
        }
    }

    #[test]
    fn later_phases_keep_their_time_when_services_take_all_of_theirs() {
        let mut sequence = ShutdownSequence::begin(ShutdownKind::Reboot, Trigger::Request, at(0));
        assert!(sequence.advance(false, at(60)));
        assert_eq!((sequence.phase(), sequence.deadline()), (Phase::Stop, Some(at(140))));
        assert!(sequence.advance(false, at(140)));
        assert_eq!((sequence.phase(), sequence.deadline()), (Phase::Kill, Some(at(145))));
    }

    #[test]
    fn a_second_request_kills_services_at_once_and_keeps_the_kind() {
        let mut sequence = ShutdownSequence::begin(ShutdownKind::Reboot, Trigger::Request, at(0));
        assert!(sequence.hurry(at(5)));
        assert_eq!((sequence.phase(), sequence.kind()), (Phase::Kill, ShutdownKind::Reboot));
        assert!(sequence.advance(true, at(6)));
        assert!(!sequence.hurry(at(7)));
        assert_eq!(sequence.phase(), Phase::Report);
    }

    #[test]
    fn pods_get_more_time_once_and_within_a_limit() {
        let mut sequence = ShutdownSequence::begin(ShutdownKind::Reboot, Trigger::Request, at(0));
        (0..2).for_each(|_| sequence.extend(Duration::MAX));
        assert_eq!((sequence.deadline(), sequence.watchdog_expires()), (Some(at(960)), at(1260)));
        assert!(sequence.advance(false, at(960)));
        assert_eq!(sequence.deadline(), Some(at(1040)));
    }

    #[test]
    fn seven_ctrl_alt_del_in_two_seconds_are_a_burst() {
        let mut fast = CtrlAltDelBurst::default();
        let presses: Vec<bool> = (0..7).map(|n| fast.press(Monotonic::from_millis(n * 300))).collect();
        assert_eq!(presses, [false, false, false, false, false, false, true]);
        let mut slow = CtrlAltDelBurst::default();
        assert!((0..50).all(|n| !slow.press(Monotonic::from_millis(n * 500))));
    }
}
