//! A cluster on one machine under QEMU, with the kernel of real machines.

use e2e::shared;
use e2e::single_node::test;
use libtest_mimic::Trial;

pub fn on_qemu() -> Vec<Trial> {
    let trial = |name: &str, options: &'static [&'static str]| {
        shared::alone(&format!("boot::emulated_cluster::{name}"), move || test(options))
    };
    vec![
        trial("a_cluster_on_one_machine_runs_a_pod_and_resolves_its_service", &["--driver", "qemu"]),
        trial("a_disk_image_becomes_a_cluster_that_runs_a_pod", &["--driver", "qemu", "--boot", "disk"]),
    ]
}
