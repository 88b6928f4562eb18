//! Keeps the controller manager from blaming nodes while they cannot reach the API.
//!
//! It uses this machine's API server, so it would see all Leases expire, and take all pods out of their Services. After each
//! start, it gives nodes a new grace period of 50 seconds.

use std::thread::sleep;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use machine_config::Part;
use machine_config::machine::Cluster;
use node_common::control::message::Order;
use node_common::paths;

use super::verdict::Lease;
use crate::cluster::LEASES;
use crate::cluster::client::Api;
use crate::health;
use crate::probe::{self, ProbeSpec};

const SERVICE: &str = "kube-controller-manager";
const POLL: Duration = Duration::from_secs(4);
/// Leaves kubelets half a minute to connect again.
const RESTART_EVERY: Duration = Duration::from_secs(16);
/// Two renewals of a Lease. The first restart still comes within the 50 seconds.
const OVERDUE: Duration = Duration::from_secs(20);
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

/// Whether a worker has just renewed its Lease, or none has for long. Control planes use their own API server, so they
/// prove nothing. A majority would be missing whenever a pool shrinks.
fn workers_report(cluster: &Cluster, leases: &[Lease], now: Timestamp) -> bool {
    let is_worker = |lease: &&Lease| {
        cluster.with_part(Part::ControlPlane).all(|it| it.name.as_str() != lease.metadata.name)
    };
    let newest = leases.iter().filter(is_worker).filter_map(|lease| lease.age(now)).min();
    newest.is_none_or(|age| !(OVERDUE..RESTART_EVERY * RESTARTS_MAX).contains(&age))
}

/// AWS's load balancer drops a connection that it sends back to the same machine.
fn others_get_through(cluster: &Cluster) -> bool {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return false;
    };
    let leases = runtime.block_on(async { Api::connect().await?.list(LEASES).await });
    match leases {
        Ok(leases) => workers_report(cluster, &leases, Timestamp::now()),
        Err(error) => {
            tracing::info!(%error, "reading the Leases of nodes");
            // Without its API server, one of several controller managers loses its lead, and restarts by itself.
            cluster.with_part(Part::ControlPlane).count() > 1
        }
    }
}

pub(super) fn keep(cluster: &Cluster) {
    let endpoint = cluster.endpoint.url();
    let words =
        ["https", &format!("{endpoint}/readyz"), "--ca", &format!("{}/kubernetes-ca.crt", paths::PKI)];
    let Ok(spec) = ProbeSpec::parse(&words.map(str::to_owned)) else { return };
    let mut outage = Outage::default();
    loop {
        let outcome = probe::run(&spec);
        let answers = outcome.is_ok() || cluster.has_foreign_endpoint() && others_get_through(cluster);
        // An operator may have stopped it.
        let is_wanted =
            || health::services().is_ok_and(|all| all.iter().any(|service| service.name == SERVICE));
        if let Some(order) = outage.note(answers, Instant::now()).filter(|_| is_wanted()) {
            if let Err(error) = outcome
                && !answers
            {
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

    #[test]
    fn only_leases_of_workers_show_that_a_load_balancer_works() {
        let (cluster, now) = (crate::fixture::config(Part::ControlPlane).cluster, Timestamp::now());
        let report = |ages: &[u64]| {
            let lease = |(name, age): (&str, &u64)| {
                let renewed = now - Duration::from_secs(*age);
                serde_json::from_value(
                    serde_json::json!({ "metadata": { "name": name }, "spec": { "renewTime": renewed } }),
                )
                .unwrap()
            };
            workers_report(
                &cluster,
                &Vec::from_iter(["cp1", "w1", "w2", "w3"].into_iter().zip(ages).map(lease)),
                now,
            )
        };
        assert!(report(&[0]) && report(&[0, 3, 40, 40]) && report(&[0, 900]));
        assert!(!report(&[0, 20]) && !report(&[0, 20, 900]));
    }
}
