//! Decides whether a machine keeps an update.

use std::time::Duration;

use node_api::health::{STEADY_AFTER_UPGRADE, Streak};

#[derive(Debug)]
pub(super) struct Trial {
    /// Since the kernel's start.
    limit: Duration,
    streak: Streak,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Undecided,
    Keep,
    /// Some services are not ready.
    Reject,
    RejectFor(String),
}

impl Trial {
    pub(super) fn new(limit: Duration) -> Self {
        Self { limit, streak: Streak::default() }
    }

    /// `services` has the starts and the readiness of each. It is empty if PID 1 does not answer, or shuts down.
    pub(super) fn judge(
        &mut self,
        uptime: Duration,
        services: &[(u32, bool)],
        check_node: impl FnOnce() -> Result<(), String>,
    ) -> Verdict {
        let rejection = match self.streak.note(uptime, services.iter().copied()) {
            _ if services.is_empty() => Verdict::RejectFor("PID 1 does not answer".to_owned()),
            None => Verdict::Reject,
            Some(steady) if steady >= STEADY_AFTER_UPGRADE => match check_node() {
                Ok(()) => return Verdict::Keep,
                Err(why) => Verdict::RejectFor(why),
            },
            // A streak that has begun in time may end later.
            Some(steady) if uptime.saturating_sub(steady) <= self.limit + STEADY_AFTER_UPGRADE => {
                Verdict::Undecided
            }
            Some(_) => Verdict::RejectFor("services restart again and again".to_owned()),
        };
        if uptime >= self.limit { rejection } else { Verdict::Undecided }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(trial: &mut Trial, seconds: u64, service: (u32, bool)) -> Verdict {
        trial.judge(Duration::from_secs(seconds), &[service], || Ok(()))
    }

    #[test]
    fn an_update_is_kept_after_half_a_minute_without_a_problem() {
        let mut trial = Trial::new(Duration::from_secs(600));
        assert_eq!(judge(&mut trial, 20, (1, true)), Verdict::Undecided);
        assert_eq!(judge(&mut trial, 45, (1, false)), Verdict::Undecided);
        assert_eq!(judge(&mut trial, 60, (1, true)), Verdict::Undecided);
        assert_eq!(judge(&mut trial, 89, (1, true)), Verdict::Undecided);
        assert_eq!(judge(&mut trial, 90, (1, true)), Verdict::Keep);
    }

    #[test]
    fn an_unhealthy_update_is_rejected_after_ten_minutes() {
        let mut trial = Trial::new(Duration::from_secs(600));
        assert_eq!(judge(&mut trial, 599, (1, false)), Verdict::Undecided);
        assert_eq!(judge(&mut trial, 600, (1, true)), Verdict::Undecided, "it may just have become healthy");
        assert_eq!(judge(&mut trial, 601, (1, false)), Verdict::Reject);
        assert!(matches!(judge(&mut trial, 631, (2, true)), Verdict::RejectFor(_)));
    }

    #[test]
    fn ready_services_are_not_enough_without_the_node() {
        let mut trial = Trial::new(Duration::from_secs(600));
        let mut judge =
            |seconds| trial.judge(Duration::from_secs(seconds), &[(1, true)], || Err("no".to_owned()));
        assert_eq!(
            [20, 599, 600].map(&mut judge),
            [Verdict::Undecided, Verdict::Undecided, Verdict::RejectFor("no".to_owned())]
        );
    }
}
