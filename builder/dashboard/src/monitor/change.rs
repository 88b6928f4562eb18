//! A change of the cluster's machines by any operator, from the lock that it holds.

use std::time::Instant;

use fleet::rollout::lock;
use kube::objects::Lease;

/// The lock as it was read last.
#[derive(Debug, Default)]
pub struct Change {
    lease: Lease,
    /// When the lock was renewed, by this host's clock.
    renewed: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Current {
    pub operator: Option<String>,
    /// The machines under way.
    pub machines: Vec<String>,
    pub is_interrupted: bool,
}

impl Change {
    pub fn update(&mut self, lease: Lease, now: Instant) {
        if lease.spec != self.lease.spec {
            self.renewed = Some(now);
        }
        self.lease = lease;
    }

    pub fn current(&self, now: Instant) -> Option<Current> {
        let operator = self.lease.spec.holder_identity.clone();
        let machines = lock::machines(&self.lease);
        let is_renewed = self.renewed.is_some_and(|at| now.duration_since(at) < lock::LIFETIME);
        let is_interrupted = operator.is_none() || !is_renewed;
        (operator.is_some() || !machines.is_empty()).then_some(Current { operator, machines, is_interrupted })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_lock_that_nobody_renews_is_an_interrupted_change() {
        let lease = |holder: Option<&str>, machines: &str, renewed: &str| {
            serde_json::from_value(json!({
                "metadata": { "annotations": { "slipway-machines": machines } },
                "spec": { "holderIdentity": holder, "renewTime": format!("2026-12-01T12:00:0{renewed}.000000Z") },
            }))
            .unwrap()
        };
        let (mut change, begin) = (Change::default(), Instant::now());
        let at = |seconds| begin + Duration::from_secs(seconds);
        assert_eq!(change.current(begin), None);
        change.update(lease(Some("ann@laptop"), "w1,w2", "1"), begin);
        let current = change.current(at(59)).unwrap();
        assert_eq!(
            (current.machines.as_slice(), current.is_interrupted),
            (&["w1".to_owned(), "w2".to_owned()][..], false)
        );
        change.update(lease(Some("ann@laptop"), "w1,w2", "1"), at(60));
        assert!(change.current(at(60)).unwrap().is_interrupted);
        change.update(lease(Some("ann@laptop"), "w1,w2", "2"), at(61));
        assert!(!change.current(at(61)).unwrap().is_interrupted);
        // Ctrl-C leaves the machines in the lock.
        change.update(lease(None, "w2", "3"), at(62));
        assert!(change.current(at(62)).unwrap().is_interrupted);
        change.update(lease(None, "", "4"), at(63));
        assert_eq!(change.current(at(63)), None);
    }
}
