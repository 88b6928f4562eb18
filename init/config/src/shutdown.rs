//! The time that a node gives its pods when it shuts down: two fields of the kubelet's config.

use std::time::Duration;

use jiff::SignedDuration;
use toml::Table;

pub const GRACE: &str = "shutdownGracePeriod";
const CRITICAL: &str = "shutdownGracePeriodCriticalPods";
/// Ordinary pods get the 30 s that they ask for by default.
pub const GRACE_DEFAULT: Duration = Duration::from_secs(40);
pub const CRITICAL_DEFAULT: Duration = Duration::from_secs(10);
/// A rollout waits half an hour for a reboot.
pub const GRACE_MAX: Duration = Duration::from_mins(15);

/// The time for all pods. An error has the field and its problem.
pub fn grace(kubelet: &Table) -> Result<Duration, (&'static str, String)> {
    let read = |field: &'static str, default| {
        let Some(value) = kubelet.get(field) else { return Ok(default) };
        let time = value.as_str().and_then(|text| text.parse::<SignedDuration>().ok()?.try_into().ok());
        time.filter(|time| (Duration::from_secs(1)..=GRACE_MAX).contains(time))
            .ok_or_else(|| (field, format!("{field} must be from 1s to {}m", GRACE_MAX.as_secs() / 60)))
    };
    let (all, critical) = (read(GRACE, GRACE_DEFAULT)?, read(CRITICAL, CRITICAL_DEFAULT)?);
    if all <= critical {
        let field = if kubelet.contains_key(GRACE) { GRACE } else { CRITICAL };
        return Err((
            field,
            format!("{GRACE} ({all:?}) includes {CRITICAL} ({critical:?}), and must be longer"),
        ));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_pods_get_time_within_the_limit() {
        let seconds = |field: &str, value: &str| {
            let found = grace(&Table::from_iter([(field.to_owned(), value.into())]));
            found.map(|time| time.as_secs()).map_err(|(field, _)| field)
        };
        assert_eq!(["600s", "1m30s"].map(|value| seconds(GRACE, value)), [Ok(600), Ok(90)]);
        assert_eq!(["0", "10s", "1h", "-20s"].map(|value| seconds(GRACE, value)), [Err(GRACE); 4]);
        assert_eq!(["20s", "40s"].map(|value| seconds(CRITICAL, value)), [Ok(40), Err(CRITICAL)]);
    }
}
