//! Keeps the controller manager from blaming nodes while they cannot reach the API.
//!
//! It uses this machine's API server, so it would see all Leases expire, and take all pods out of their Services. After each
//! start, it gives nodes a new grace period of 50 seconds.

use std::thread::sleep;
use std::time::{Duration, Instant};

use node_common::control::message::Order;
use node_common::paths;

use crate::health;
use crate::probe::{self, ProbeSpec};

const SERVICE: &str = "kube-controller-manager";
const POLL: Duration = Duration::from_secs(4);
/// Leaves kubelets half a minute to connect again.
const RESTART_EVERY: Duration = Duration::from_secs(16);
/// About ten minutes. Perhaps only this machine has lost the endpoint.
const RESTARTS_MAX: u32 = 36;

#[derive(Debug, Default)]
struct Outage {
    /// The last answer or restart. None before the first answer: some load balancers never serve their own servers.
    since: Option<Instant>,
    restarts: u32,
}

impl Outage {
    fn note(&mut self, answers: bool, now: Instant) -> Option<Order> {
        if answers {
            let before = std::mem::replace(self, Self { since: Some(now), restarts: 0 });
            // It has failed while its own API server was away.
            return (before.restarts > 0).then(|| Order::Reset(SERVICE.to_owned()));
        }
        self.since.filter(|since| now - *since >= RESTART_EVERY && self.restarts < RESTARTS_MAX)?;
        *self = Self { since: Some(now), restarts: self.restarts + 1 };
        Some(Order::Restart(SERVICE.to_owned()))
    }
}

pub(super) fn keep(endpoint: &str) {
    let words =
        ["https", &format!("{endpoint}/readyz"), "--ca", &format!("{}/kubernetes-ca.crt", paths::PKI)];
    let Ok(spec) = ProbeSpec::parse(&words.map(str::to_owned)) else { return };
    let mut outage = Outage::default();
    loop {
        let outcome = probe::run(&spec);
        // An operator may have stopped it.
        let is_wanted =
            || health::services().is_ok_and(|all| all.iter().any(|service| service.name == SERVICE));
        if let Some(order) = outage.note(outcome.is_ok(), Instant::now()).filter(|_| is_wanted()) {
            if let Err(error) = outcome {
                tracing::warn!(%error, "nodes cannot reach the API: a restart of {SERVICE} gives them more time");
            }
            if let Err(error) = health::order(order) {
                tracing::warn!(error, "asking PID 1");
            }
        }
        sleep(POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_need_an_earlier_answer_and_have_an_end() {
        let (mut outage, mut now) = (Outage::default(), Instant::now());
        let mut orders = |answers: bool, polls: u32| {
            let poll = |_| {
                now += POLL;
                outage.note(answers, now)
            };
            (0..polls).filter_map(poll).collect::<Vec<_>>()
        };
        assert_eq!((orders(false, 100), orders(true, 1), orders(false, 3)), (vec![], vec![], vec![]));
        assert_eq!(orders(false, 1), [Order::Restart(SERVICE.to_owned())]);
        assert_eq!(orders(false, 1000).len(), 35);
        assert_eq!(orders(true, 9), [Order::Reset(SERVICE.to_owned())]);
    }
}
