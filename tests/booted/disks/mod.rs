//! Storage beside the system disk.

mod dedicated;
mod storage_drivers;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [storage_drivers::trials(), dedicated::trials()].into_iter().flatten().collect()
}

pub fn on_qemu() -> Vec<Trial> {
    vec![dedicated::on_qemu()]
}
