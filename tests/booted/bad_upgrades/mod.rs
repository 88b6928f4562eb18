//! Upgrades of one machine, most of which go wrong.

mod acceptance;
mod faults;
mod kernel_arguments;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [kernel_arguments::trials(), acceptance::trials(), faults::trials()].into_iter().flatten().collect()
}

pub fn on_qemu() -> Vec<Trial> {
    faults::on_qemu()
}
