//! Outages of highly available clusters, in each topology.

mod combined_roles;
mod dedicated_roles;
mod rollouts;
mod stacked;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [dedicated_roles::trials(), vec![combined_roles::trial()], vec![stacked::trial()]]
        .into_iter()
        .flatten()
        .collect()
}
