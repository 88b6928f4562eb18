//! Decides what to do about a time server's answer, or about none. Pure.
//!
//! SNTP is not authenticated. Answers must lie within the dates of the signed config, and once the clock has been set,
//! two answers must agree before it jumps again. A single forged packet has no effect.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use machine_config::admission::SIGNER_TOLERANCE;

/// Offsets below this are network jitter.
const IGNORE_BELOW: SignedDuration = SignedDuration::from_millis(1);
/// Larger offsets are stepped. The kernel slews 300 ms in ten minutes.
const SLEW_MAX: SignedDuration = SignedDuration::from_millis(300);
/// At the start a step is harmless, and slewing would delay the services.
const SLEW_MAX_AT_START: SignedDuration = SignedDuration::from_millis(100);
/// Two answers agree if their offsets differ by less.
const AGREEMENT: SignedDuration = SignedDuration::from_secs(1);
/// How long services wait for an answer if the clock may be right.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// CAs of a cluster last ten years, so no later date can be right.
const CLUSTER_YEARS: i64 = 10;

/// Poll interval while services wait for the time.
const FIRST_POLL: Duration = Duration::from_millis(500);
/// Poll interval without an answer, or for a second one that confirms a jump.
const RETRY: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_secs(600);

/// How to correct the clock, by the offset that must be added to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Correction {
    None,
    Slew(SignedDuration),
    Step(SignedDuration),
}

/// What the agent does after it has asked the time servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Correct(Correction),
    /// A time server disagrees with the clock: ask again, another server if there is one.
    Confirm(SignedDuration),
    /// No server answers. The clock keeps the time that it got from one.
    KeepTime,
    /// No server has ever answered. Services run with the machine's own clock.
    AskAgain,
    /// Services wait for an answer.
    Wait,
    /// Let services start with the machine's own clock.
    Continue,
    /// The clock is certainly wrong, and services cannot start.
    Blocked,
}

impl Decision {
    /// The time until the next question.
    pub(super) fn interval(self) -> Duration {
        match self {
            Self::Correct(_) | Self::KeepTime => POLL,
            Self::Confirm(_) | Self::AskAgain => RETRY,
            Self::Wait | Self::Continue | Self::Blocked => FIRST_POLL,
        }
    }
}

#[derive(Debug)]
pub(super) struct Discipline {
    bounds: Bounds,
    /// A server's answer has set the clock.
    synchronised: bool,
    /// Services may start.
    ready: bool,
    /// A large offset that a second answer has to confirm.
    unconfirmed: Option<SignedDuration>,
}

impl Discipline {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self { bounds, synchronised: false, ready: false, unconfirmed: None }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.ready
    }

    /// Decides after a credible answer. `offset` is what must be added to the machine's clock.
    pub(super) fn answered(&mut self, offset: SignedDuration) -> Decision {
        let slew_max = if self.synchronised { SLEW_MAX } else { SLEW_MAX_AT_START };
        let unconfirmed = self.unconfirmed.take();
        let correction = match offset.abs() {
            size if size < IGNORE_BELOW => Correction::None,
            size if size <= slew_max => Correction::Slew(offset),
            _ if !self.synchronised => Correction::Step(offset),
            _ if unconfirmed.is_some_and(|first| (first - offset).abs() < AGREEMENT) => {
                Correction::Step(offset)
            }
            _ => {
                self.unconfirmed = Some(offset);
                return Decision::Confirm(offset);
            }
        };
        self.synchronised = true;
        self.ready = true;
        Decision::Correct(correction)
    }

    /// Decides without an answer, `waited` after the start. `clock` is the machine's time.
    pub(super) fn unanswered(&mut self, waited: Duration, clock: Timestamp) -> Decision {
        if self.synchronised {
            Decision::KeepTime
        } else if self.ready {
            Decision::AskAgain
        } else if waited < START_TIMEOUT {
            Decision::Wait
        } else if self.bounds.contain(clock) {
            self.ready = true;
            Decision::Continue
        } else {
            Decision::Blocked
        }
    }
}

/// The dates between which an answer is credible.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    earliest: Timestamp,
    latest: Timestamp,
}

impl Bounds {
    /// `built` is the image's date, `issued` that of the config.
    pub(super) fn new(built: Timestamp, issued: Timestamp) -> Self {
        let lifetime = SignedDuration::from_hours(CLUSTER_YEARS * 366 * 24);
        let earliest = issued.checked_sub(SIGNER_TOLERANCE).unwrap_or(issued);
        Self { earliest: built.max(earliest), latest: issued.checked_add(lifetime).unwrap_or(Timestamp::MAX) }
    }

    pub(super) fn contain(&self, time: Timestamp) -> bool {
        (self.earliest..=self.latest).contains(&time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds() -> Bounds {
        let date = |text: &str| text.parse().unwrap();
        Bounds::new(date("2026-11-01T00:00:00Z"), date("2026-12-01T00:00:00Z"))
    }

    fn ms(ms: i64) -> SignedDuration {
        SignedDuration::from_millis(ms)
    }

    fn discipline() -> Discipline {
        Discipline::new(bounds())
    }

    #[test]
    fn the_first_answer_sets_the_clock_at_once_and_lets_services_start() {
        let (near, far) = (ms(-20), ms(-86_400_000));
        for (offset, expected) in
            [(ms(0), Correction::None), (near, Correction::Slew(near)), (far, Correction::Step(far))]
        {
            let mut discipline = discipline();
            assert!(!discipline.is_ready());
            assert_eq!(discipline.answered(offset), Decision::Correct(expected));
            assert!(discipline.is_ready());
        }
    }

    #[test]
    fn a_later_jump_needs_two_answers_that_agree() {
        let (hour, other) = (ms(3_600_000), ms(-3_600_000));
        let mut discipline = discipline();
        discipline.answered(ms(0));
        assert_eq!(discipline.answered(hour), Decision::Confirm(hour));
        assert_eq!(discipline.answered(ms(0)), Decision::Correct(Correction::None), "the first was forged");
        assert_eq!(discipline.answered(hour), Decision::Confirm(hour));
        assert_eq!(discipline.answered(other), Decision::Confirm(other), "they disagree");
        let agreeing = ms(-3_600_200);
        assert_eq!(discipline.answered(agreeing), Decision::Correct(Correction::Step(agreeing)));
    }

    #[test]
    fn dates_outside_the_clusters_lifetime_are_not_credible() {
        for (date, expected) in [
            ("1970-01-01T00:00:00Z", false),
            ("2026-11-15T00:00:00Z", false),
            ("2026-11-30T12:00:00Z", true),
            ("2027-06-01T00:00:00Z", true),
            ("2035-01-01T00:00:00Z", true),
            ("2037-01-01T00:00:00Z", false),
        ] {
            assert_eq!(bounds().contain(date.parse().unwrap()), expected, "{date}");
        }
    }

    #[test]
    fn services_start_without_an_answer_only_if_the_clock_may_be_right() {
        let credible = "2027-01-01T00:00:00Z".parse().unwrap();
        let mut discipline = discipline();
        let mut unanswered = |seconds, clock| discipline.unanswered(Duration::from_secs(seconds), clock);
        assert_eq!(unanswered(1, credible), Decision::Wait);
        assert_eq!(unanswered(300, Timestamp::UNIX_EPOCH), Decision::Blocked);
        assert_eq!(unanswered(301, credible), Decision::Continue);
        assert_eq!(unanswered(302, Timestamp::UNIX_EPOCH), Decision::AskAgain, "services run already");
        assert!(discipline.is_ready());
    }

    #[test]
    fn a_clock_that_was_set_keeps_its_time_without_answers() {
        let mut discipline = discipline();
        discipline.answered(ms(-20));
        assert_eq!(
            discipline.unanswered(Duration::from_secs(600), Timestamp::UNIX_EPOCH),
            Decision::KeepTime
        );
        assert_eq!(discipline.answered(ms(20)), Decision::Correct(Correction::Slew(ms(20))));
    }

    #[test]
    fn servers_are_asked_often_only_while_services_wait() {
        let interval = |decision: Decision| decision.interval().as_secs();
        assert_eq!(interval(Decision::Wait), 0);
        assert_eq!(interval(Decision::Blocked), 0);
        assert_eq!(interval(Decision::Confirm(ms(1000))), 15);
        assert_eq!(interval(Decision::AskAgain), 15);
        assert_eq!(interval(Decision::Correct(Correction::None)), 600);
        assert_eq!(interval(Decision::KeepTime), 600);
    }
}
