//! The definition of health for configs, upgrades and reboots. Pure.
//!
//! A machine is healthy when all its services have been ready for some time without a restart, and its Node is Ready.
//! One good reading proves nothing: a kubelet answers its probe before it has read all its settings.

use std::time::Duration;

use serde::Deserialize;

/// How long services must be steady after a new config or a reboot.
pub const STEADY_FOR: Duration = Duration::from_secs(10);
/// A new system replaces every program.
pub const STEADY_AFTER_UPGRADE: Duration = Duration::from_secs(30);

/// Tells Kubernetes that a Node's machine is off, so that all its pods may run elsewhere.
pub const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";
/// The annotation of a Node that loses this taint when it is Ready again. It names the operator.
pub const OUT_OF_SERVICE_MARK: &str = "slipway-out-of-service";

/// The time for which all services have been ready without a restart.
#[derive(Debug, Default)]
pub struct Streak {
    since: Option<Duration>,
    starts: u64,
}

impl Streak {
    /// Takes the starts and the readiness of each service that should run. None while a service is not ready.
    pub fn note(
        &mut self,
        now: Duration,
        services: impl IntoIterator<Item = (u32, bool)>,
    ) -> Option<Duration> {
        let add = |(all, are_ready), (starts, is_ready)| (all + u64::from(starts), are_ready && is_ready);
        let (starts, are_ready) = services.into_iter().fold((0, true), add);
        let before = self.since.filter(|_| starts == self.starts);
        *self = Self { since: are_ready.then(|| before.unwrap_or(now)), starts };
        self.since.map(|since| now.saturating_sub(since))
    }
}

/// A condition of an object of Kubernetes.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Condition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    pub message: Option<String>,
}

/// Judges the conditions of a Node. The error is for the operator.
pub fn check_ready(conditions: &[Condition]) -> Result<(), String> {
    match conditions.iter().find(|condition| condition.kind == "Ready") {
        Some(Condition { status, .. }) if status == "True" => Ok(()),
        Some(Condition { message: Some(message), .. }) => Err(format!("the Node is not Ready: {message}")),
        _ => Err("the Node is not Ready".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_between_two_good_readings_ends_a_streak() {
        let mut streak = Streak::default();
        let mut note = |now, kubelet| streak.note(Duration::from_secs(now), [(1, true), kubelet]);
        let readings =
            [(0, (1, true)), (4, (1, true)), (5, (2, true)), (7, (2, true)), (8, (2, false)), (9, (2, true))];
        let steady = readings.map(|(now, kubelet)| note(now, kubelet).map(|time| time.as_secs()));
        assert_eq!(steady, [Some(0), Some(4), Some(0), Some(2), None, Some(0)]);
    }
}
