//! Restores and rollbacks of clusters that have changed since their snapshot, or are broken.

mod pods;
mod rollback;

use e2e::shared::alone;
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![
        alone("restores::a_moved_pod_never_runs_twice_and_pods_of_a_newer_node_answer", pods::test),
        alone("restores::a_rollback_includes_broken_machines_and_needs_no_api", rollback::test),
    ]
}
