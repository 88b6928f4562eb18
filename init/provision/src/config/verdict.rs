//! Decides whether a machine keeps a config. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use machine_config::service::CONFIG_READERS;
use node_api::health::{STEADY_FOR, Streak};
use node_api::limits::HEALTHY_WITHIN;
use node_common::control::message::{ServiceView, StateName};
use runtime::health::{is_ready, reading};

/// A service that has failed this often will not recover.
const CRASHES_MAX: u32 = 3;
/// For the Node, after all services are steady.
const NODE_WITHIN: Duration = Duration::from_secs(45);
/// A service that has not been ready for this time is broken, and not just starting.
const BROKEN_AFTER: Duration = Duration::from_secs(60);

/// The health before a trial. A config is not blamed for earlier problems, so that it can repair some of them.
#[derive(Debug, Clone)]
pub(super) struct Baseline {
    broken: BTreeSet<String>,
    pub is_node_ready: bool,
}

impl Baseline {
    pub(super) fn new(now: Duration, services: &[ServiceView], is_node_ready: bool) -> Self {
        let is_broken = |service: &&ServiceView| {
            let unchanged = now.saturating_sub(Duration::from_millis(service.since));
            let fails_again = service.failures > 1;
            match is_ready(service) {
                true => fails_again && unchanged < STEADY_FOR,
                false => fails_again || unchanged >= BROKEN_AFTER,
            }
        };
        Self { broken: services.iter().filter(is_broken).map(|it| it.name.clone()).collect(), is_node_ready }
    }
}

/// How long a machine must be healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// One good reading: only labels and taints differ.
    Ready,
    /// As [`Self::Ready`] if only the agents restart.
    SteadyAfterRestarts,
    Steady,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// With the reason to wait.
    Undecided(String),
    Healthy,
    /// With the services that have the error in their logs.
    Unhealthy {
        reason: String,
        services: Vec<String>,
    },
}

#[derive(Debug)]
pub(super) struct Judge {
    pub baseline: Baseline,
    proof: Proof,
    began: Duration,
    streak: Streak,
    /// The starts of each service before the change, and at the last reading.
    first: BTreeMap<String, u32>,
    last: BTreeMap<String, u32>,
    crashes: BTreeMap<String, u32>,
}

impl Judge {
    /// `services` are those before the change.
    pub(super) fn new(now: Duration, services: &[ServiceView], baseline: Baseline, proof: Proof) -> Self {
        let (first, last) = (starts(services), starts(services));
        Self { baseline, proof, began: now, streak: Streak::default(), first, last, crashes: BTreeMap::new() }
    }

    pub(super) fn judge(
        &mut self,
        now: Duration,
        services: &[ServiceView],
        check_node: impl FnOnce() -> Result<(), String>,
    ) -> Verdict {
        let judged: Vec<&ServiceView> =
            services.iter().filter(|service| !self.baseline.broken.contains(&service.name)).collect();
        let crashing = self.count_crashes(&judged);
        self.last = starts(services);
        if crashing {
            // A client may fail more often than the server with the bad setting.
            let failing =
                judged.iter().filter(|it| self.crashes.get(&it.name).is_some_and(|crashes| *crashes > 0));
            let services: Vec<String> = failing.map(|service| service.name.clone()).collect();
            let verb = if services.len() == 1 { "fails" } else { "fail" };
            let reason = format!("{} {verb} again and again", services.join(", "));
            return Verdict::Unhealthy { reason, services };
        }
        let is_late = now.saturating_sub(self.began) >= HEALTHY_WITHIN;
        let Some(steady) = self.streak.note(now, judged.iter().copied().map(reading)) else {
            let mut waiting: Vec<&ServiceView> = judged.into_iter().filter(|it| !is_ready(it)).collect();
            // The others only wait for these.
            waiting.sort_by_key(|service| service.state == StateName::Waiting);
            let names = waiting.iter().map(|service| service.name.as_str()).collect::<Vec<_>>().join(", ");
            if !is_late {
                return Verdict::Undecided(format!("waiting for {names}"));
            }
            let reason = format!("not ready within {} s: {names}", HEALTHY_WITHIN.as_secs());
            return Verdict::Unhealthy {
                reason,
                services: waiting.iter().take(1).map(|it| it.name.clone()).collect(),
            };
        };
        if self.is_harmless(&judged) {
            return Verdict::Healthy;
        }
        if steady < STEADY_FOR {
            return Verdict::Undecided("all services are ready".to_owned());
        }
        match if self.baseline.is_node_ready { check_node() } else { Ok(()) } {
            Ok(()) => Verdict::Healthy,
            Err(reason) if is_late || steady >= STEADY_FOR + NODE_WITHIN => {
                Verdict::Unhealthy { reason, services: vec!["kubelet".to_owned()] }
            }
            Err(reason) => Verdict::Undecided(reason),
        }
    }

    fn is_harmless(&self, services: &[&ServiceView]) -> bool {
        let is_concerned = |service: &&ServiceView| {
            self.restarts(service) > 0 && !CONFIG_READERS.contains(&service.name.as_str())
        };
        match self.proof {
            Proof::Ready => true,
            Proof::SteadyAfterRestarts => {
                self.baseline.broken.is_empty() && !services.iter().any(is_concerned)
            }
            Proof::Steady => false,
        }
    }

    /// Whether a service has crashed too often. Crashes do not count while another service is restarting for the
    /// config: clients of the API server fail while it is away.
    fn count_crashes(&mut self, services: &[&ServiceView]) -> bool {
        let is_restarting = |service: &&ServiceView| match service.state {
            StateName::Stopping => self.restarts(service) == 0,
            StateName::Starting => self.restarts(service) <= 1,
            _ => false,
        };
        if services.iter().any(is_restarting) {
            return false;
        }
        for service in services {
            let is_new = self.last.get(&service.name).is_some_and(|last| *last < service.starts);
            let has_crashed = is_new && self.restarts(service) > 1;
            let crashes = self.crashes.entry(service.name.clone()).or_default();
            *crashes = crashes.saturating_add(has_crashed.into());
        }
        self.crashes.values().any(|crashes| *crashes >= CRASHES_MAX)
    }

    fn restarts(&self, service: &ServiceView) -> u32 {
        service.starts.saturating_sub(self.first.get(&service.name).copied().unwrap_or(0))
    }
}

fn starts(services: &[ServiceView]) -> BTreeMap<String, u32> {
    services.iter().map(|service| (service.name.clone(), service.starts)).collect()
}

#[cfg(test)]
mod tests {
    use node_common::control::message::Stamps;
    use node_common::control::message::StateName::{Backoff, Ready, Starting};

    use super::*;

    const NAMES: [&str; 3] = ["pki", "kube-apiserver", "kubelet"];
    const BEGAN: u64 = 1000;
    const UP: (StateName, u32) = (Ready, 1);

    /// The state and the starts of each of [`NAMES`].
    type States = [(StateName, u32); 3];

    fn services(states: States) -> Vec<ServiceView> {
        let service = |(name, (state, starts)): (&str, _)| ServiceView {
            name: name.to_owned(),
            description: String::new(),
            wanted: true,
            state,
            since: 0,
            pid: None,
            starts,
            failures: 0,
            held: false,
            last_end: None,
            status: None,
            stamps: Stamps::default(),
            alarm: None,
            degrades_node: false,
            milestone: true,
            could_not_ask: 0,
        };
        NAMES.into_iter().zip(states).map(service).collect()
    }

    /// Reads the states once a second. Returns the second of the verdict, and the reason for a rollback.
    fn decide(
        (before, was_node_ready): (States, bool),
        is_node_ready: bool,
        states: impl Fn(u32) -> States,
    ) -> (u32, Option<String>) {
        let at = |second: u32| Duration::from_secs(BEGAN + u64::from(second));
        let baseline = Baseline::new(at(0), &services(before), was_node_ready);
        let mut judge = Judge::new(at(0), &services(before), baseline, Proof::SteadyAfterRestarts);
        let node = || if is_node_ready { Ok(()) } else { Err("the Node is not Ready".to_owned()) };
        let verdict = |second| match judge.judge(at(second), &services(states(second)), node) {
            Verdict::Undecided(_) => None,
            Verdict::Healthy => Some((second, None)),
            Verdict::Unhealthy { reason, .. } => Some((second, Some(reason))),
        };
        (0..1000).find_map(verdict).unwrap()
    }

    const HEALTHY: (States, bool) = ([UP; 3], true);

    #[test]
    fn a_config_that_restarts_only_agents_is_kept_at_once() {
        assert_eq!(decide(HEALTHY, true, |_| [(Ready, 2), UP, UP]), (0, None));
    }

    #[test]
    fn a_restarted_program_must_be_steady_and_its_node_ready() {
        let restarted = |_| [(Ready, 2), UP, (Ready, 2)];
        assert_eq!(decide(HEALTHY, true, restarted), (10, None));
        assert_eq!(decide(HEALTHY, false, restarted), (55, Some("the Node is not Ready".to_owned())));
        assert_eq!(decide(([UP; 3], false), false, restarted), (10, None), "it was not Ready before");
    }

    #[test]
    fn a_program_that_crashes_is_noticed_although_each_reading_is_good() {
        let (second, reason) = decide(HEALTHY, true, |second| [(Ready, 2), UP, (Ready, 2 + second / 4)]);
        assert_eq!((second, reason.unwrap().as_str()), (12, "kubelet fails again and again"));
    }

    #[test]
    fn clients_may_crash_while_their_server_restarts() {
        let states = |second| match second {
            0..20 => [(Ready, 2), (Starting, 2), (Backoff, 2 + second)],
            _ => [(Ready, 2), (Ready, 2), (Ready, 22)],
        };
        assert_eq!(decide(HEALTHY, true, states), (30, None));
    }

    #[test]
    fn a_program_that_never_gets_ready_ends_the_trial() {
        let (second, reason) = decide(HEALTHY, true, |_| [(Ready, 2), (Starting, 2), UP]);
        assert_eq!((second, reason.unwrap().as_str()), (180, "not ready within 180 s: kube-apiserver"));
    }

    #[test]
    fn a_program_that_has_just_failed_once_is_still_judged() {
        let broken = |failures| {
            let mut services = services([UP, UP, (Backoff, 2)]);
            services[2].failures = failures;
            Baseline::new(Duration::from_secs(1), &services, true).broken.len()
        };
        assert_eq!([broken(1), broken(2)], [0, 1]);
    }

    #[test]
    fn a_config_may_repair_one_of_two_broken_programs_but_break_no_other() {
        let broken = ([UP, (Backoff, 9), (Backoff, 9)], false);
        assert_eq!(
            decide(broken, false, |second| [(Ready, 2), (Ready, 10), (Backoff, 9 + second)]),
            (10, None)
        );
        assert!(
            decide(broken, false, |second| [(Backoff, 2 + second), (Ready, 10), (Ready, 10)]).1.is_some()
        );
    }
}
