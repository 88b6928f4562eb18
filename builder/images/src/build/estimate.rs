//! How long builds take, from the `cpu-seconds` of their components and the speed of this computer.
//!
//! Finished components tell how much CPU time this computer needs for one of the `cpu-seconds`. The CPU time of all
//! builds so far tells how far the running ones are, and how many cores they really get.

use std::time::Duration;

use crate::profile::{Component, Source};

/// More cores hardly help: links and large packages use one.
const CORES_USED: u32 = 8;
const MINUTE: Duration = Duration::from_secs(60);
const MOMENT: Duration = Duration::from_millis(500);
/// Shorter builds say little about the speed.
const SAMPLE_MIN: Duration = Duration::from_secs(20);
/// A component that was faster than this came from a compiler's cache, which others may lack.
const SLOWNESS_MIN: f64 = 0.4;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Estimate {
    components: usize,
    /// Each takes a moment, even without `cpu-seconds`.
    components_left: u32,
    cores: u32,
    /// The `cpu-seconds` of all components, and of the unfinished ones.
    total: Duration,
    unfinished: Duration,
    /// The CPU time that the finished ones took here.
    finished: Duration,
    /// Of the finished ones that show the speed: their `cpu-seconds`, and their CPU time here.
    sample: (Duration, Duration),
}

impl Estimate {
    pub(crate) fn of(components: &[&Component]) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new(components, u32::try_from(cores).unwrap_or(u32::MAX))
    }

    fn new(components: &[&Component], cores: u32) -> Self {
        let total = components.iter().map(|component| nominal(component)).sum();
        let zero = Duration::ZERO;
        Self {
            components: components.len(),
            components_left: u32::try_from(components.len()).unwrap_or(u32::MAX),
            cores,
            total,
            unfinished: total,
            finished: zero,
            sample: (zero, zero),
        }
    }

    /// The line before a long build. Compiler caches can make the build shorter.
    pub(crate) fn announcement(&self) -> Option<String> {
        let count =
            |number: u64, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
        self.is_long().then(|| {
            format!(
                "building {} from source. The first time, this takes about {} min on {}, and up to three times as long \
                 on slow ones",
                count(self.components as u64, "component"),
                minutes(self.total / self.cores_used()),
                count(self.cores.into(), "fast core")
            )
        })
    }

    /// Records a component that took the CPU time `used`.
    pub(super) fn finish(&mut self, component: &Component, used: Duration) {
        let nominal = nominal(component);
        self.unfinished = self.unfinished.saturating_sub(nominal);
        self.finished += used;
        self.components_left = self.components_left.saturating_sub(1);
        // Other recipes work in this process, outside of `used`.
        let is_compiled = matches!(component.source, Source::Go(_) | Source::Cargo(_) | Source::Kernel(_));
        if is_compiled && nominal >= SAMPLE_MIN && used >= nominal.mul_f64(SLOWNESS_MIN) {
            self.sample = (self.sample.0 + nominal, self.sample.1 + used);
        }
    }

    /// The remaining time of a long build that has `used` CPU time so far.
    pub(super) fn left(&self, elapsed: Duration, used: Duration) -> Option<String> {
        self.is_long().then(|| match (self.time_left(elapsed, used), self.slowness()) {
            (Some(left), Some(_)) => format!("about {} min left", minutes(left)),
            (Some(left), None) => format!("about {} min left if this computer is fast", minutes(left)),
            (None, _) => "takes longer than usual".to_owned(),
        })
    }

    fn time_left(&self, elapsed: Duration, used: Duration) -> Option<Duration> {
        let running = used.saturating_sub(self.finished);
        let work = self.unfinished.mul_f64(self.slowness().unwrap_or(1.0)).checked_sub(running)?;
        // The first minute has downloads.
        let cores = if used >= MINUTE && elapsed >= MINUTE {
            used.div_duration_f64(elapsed)
        } else {
            self.cores_used().into()
        };
        Some(work.div_f64(cores) + MOMENT * self.components_left)
    }

    /// The CPU time of this computer for one of the `cpu-seconds`.
    fn slowness(&self) -> Option<f64> {
        let (nominal, used) = self.sample;
        (!nominal.is_zero()).then(|| used.div_duration_f64(nominal))
    }

    fn cores_used(&self) -> u32 {
        self.cores.clamp(1, CORES_USED)
    }

    fn is_long(&self) -> bool {
        self.total / self.cores_used() >= MINUTE
    }
}

fn nominal(component: &Component) -> Duration {
    Duration::from_secs(component.cpu_seconds.into())
}

fn minutes(time: Duration) -> u64 {
    time.as_secs().div_ceil(60).max(1)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::path::Path;

    use super::super::schedule::queues;
    use super::*;
    use crate::profile::Profiles;

    fn profiles() -> Profiles {
        Profiles::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap()
    }

    #[derive(Debug, Clone, Copy)]
    struct Computer {
        slowness: f64,
        cores: u32,
        /// The part of the cores that other programs leave.
        share: f64,
        memory: u64,
        /// Components take this much longer or shorter than their `cpu-seconds` say, in turns.
        error: f64,
    }

    /// Builds what the first `slipway lab up` needs, in the scheduler's queues. Returns the estimate of each second.
    fn simulate(profiles: &Profiles, computer: Computer) -> Vec<Option<Duration>> {
        let mut names = crate::compose::needs(&["single".to_owned(), "lb".to_owned()], profiles).unwrap();
        names.extend(["kubectl", "kernel-um"].map(|name| name.parse().unwrap()));
        let components: Vec<&Component> = names.iter().map(|name| &profiles.components[name]).collect();
        let mut estimate = Estimate::new(&components, computer.cores);
        let mut error = computer.error;
        let mut job = |component: Component| {
            error = -error;
            (f64::from(component.cpu_seconds) * computer.slowness * (1.0 + error), 0.0, component)
        };
        let queues = queues(&components, Some(computer.memory)).into_iter();
        let mut queues: Vec<VecDeque<_>> =
            queues.map(|queue| queue.into_iter().map(&mut job).collect()).collect();
        let (mut used, mut estimates) = (0.0, Vec::new());
        while !queues.is_empty() {
            // The kernel has a low priority.
            let weight = |it: &Component| if matches!(it.source, Source::Kernel(_)) { 0.1 } else { 1.0 };
            let weights: f64 = queues.iter().map(|queue| weight(&queue[0].2)).sum();
            for queue in &mut queues {
                let (needed, done, component) = &mut queue[0];
                let step = f64::from(computer.cores) * computer.share * weight(component) / weights;
                let step = step.min(*needed - *done);
                (*done, used) = (*done + step, used + step);
                if *needed - *done < 0.001 {
                    estimate.finish(component, Duration::from_secs_f64(*done));
                    queue.pop_front();
                }
            }
            queues.retain(|queue| !queue.is_empty());
            let elapsed = Duration::from_secs(estimates.len() as u64 + 1);
            estimates.push(estimate.time_left(elapsed, Duration::from_secs_f64(used)));
        }
        estimates
    }

    #[test]
    fn after_five_minutes_the_time_left_is_right_within_a_factor_of_one_and_a_half() {
        let profiles = profiles();
        for (slowness, cores, share) in [
            (0.6, 2, 1.0),
            (1.0, 2, 1.0),
            (2.7, 2, 1.0),
            (4.0, 2, 1.0),
            (2.7, 1, 1.0),
            (2.7, 8, 1.0),
            (1.0, 2, 0.4),
        ] {
            for (memory, error) in [(16 << 30, 0.0), (4 << 30, 0.0), (16 << 30, 0.1), (4 << 30, -0.1)] {
                let computer = Computer { slowness, cores, share, memory, error };
                let estimates = simulate(&profiles, computer);
                // In the last quarter, the error of a single component outweighs the rest.
                let end = if error == 0.0 { estimates.len() - 60 } else { estimates.len() * 3 / 4 };
                assert!(end > 300, "{computer:?}");
                for (second, estimate) in estimates.iter().enumerate().take(end).skip(300) {
                    let ratio =
                        estimate.unwrap_or_default().as_secs_f64() / (estimates.len() - second) as f64;
                    assert!((1.0 / 1.5..1.5).contains(&ratio), "{ratio} after {second} s on {computer:?}");
                }
            }
        }
    }

    #[test]
    fn only_long_builds_are_announced() {
        let profiles = profiles();
        let text = |name: &str, cores| Estimate::new(&[&profiles.components[name]], cores).announcement();
        assert_eq!(text("pause", 2), None);
        assert!(
            text("kernel-um", 2)
                .unwrap()
                .contains("1 component from source. The first time, this takes about")
        );
        assert!(text("kernel-um", 64).unwrap().contains("2 min on 64 fast cores"));
    }

    #[test]
    fn without_a_known_speed_no_time_is_promised() {
        let profiles = profiles();
        let [pause, kernel] = ["pause", "kernel-um"].map(|name| &profiles.components[name]);
        let mut estimate = Estimate::new(&[pause, kernel], 2);
        // From the compiler's cache.
        estimate.finish(pause, Duration::from_secs(1));
        let left =
            |seconds| estimate.left(Duration::from_secs(seconds), Duration::from_secs(2 * seconds)).unwrap();
        assert!(left(10).ends_with("min left if this computer is fast"));
        assert_eq!(left(3600), "takes longer than usual");
    }
}
