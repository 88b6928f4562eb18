//! A running cluster gets other machines, keys and CAs.

mod apply_and_rotate;
mod etcd;
mod own_objects;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [etcd::trials(), apply_and_rotate::trials()].into_iter().flatten().collect()
}
