//! How long builds take, from the `cpu-seconds` of their components.

use std::time::Duration;

use crate::profile::Component;

/// More cores hardly help: links and large packages use one.
const CORES_USED: u64 = 8;
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Estimate {
    components: usize,
    cores: u64,
    time: Duration,
}

impl Estimate {
    pub(crate) fn of(components: &[&Component]) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let cpu_seconds = components.iter().map(|component| u64::from(component.cpu_seconds)).sum();
        Self::new(components.len(), cpu_seconds, cores as u64)
    }

    fn new(components: usize, cpu_seconds: u64, cores: u64) -> Self {
        Self { components, cores, time: Duration::from_secs(cpu_seconds / cores.clamp(1, CORES_USED)) }
    }

    /// The line before a long build. Compiler caches can make the build shorter.
    pub(crate) fn announcement(&self) -> Option<String> {
        let count =
            |number: u64, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
        (self.time >= MINUTE).then(|| {
            format!(
                "building {} from source. The first time, this takes about {} min on {}",
                count(self.components as u64, "component"),
                minutes(self.time),
                count(self.cores, "core")
            )
        })
    }

    /// The remaining time of a long build.
    pub(super) fn left(&self, elapsed: Duration) -> Option<String> {
        (self.time >= MINUTE).then(|| match self.time.checked_sub(elapsed) {
            Some(left) => format!("about {} min left", minutes(left)),
            None => "takes longer than usual".to_owned(),
        })
    }
}

fn minutes(time: Duration) -> u64 {
    time.as_secs().div_ceil(60).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_builds_are_announced() {
        assert_eq!(Estimate::new(3, 100, 2).announcement(), None);
        let text = Estimate::new(26, 1200, 2).announcement().unwrap();
        assert_eq!(
            text,
            "building 26 components from source. The first time, this takes about 10 min on 2 cores"
        );
        assert!(Estimate::new(1, 1200, 64).announcement().unwrap().ends_with("3 min on 64 cores"));
    }

    #[test]
    fn an_overdue_build_promises_no_time() {
        let left = |seconds| Estimate::new(26, 1200, 2).left(Duration::from_secs(seconds)).unwrap();
        assert_eq!(
            [left(190), left(600), left(601)],
            ["about 7 min left", "about 1 min left", "takes longer than usual"]
        );
    }
}
