//! Three machines with all roles lose disks, and are upgraded under load.

mod lost_disks;
mod upgrade_under_load;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [upgrade_under_load::trials(), lost_disks::trials()].into_iter().flatten().collect()
}
