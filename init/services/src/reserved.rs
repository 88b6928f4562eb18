//! What the kubelet keeps from pods, for the programs that run beside them.

use std::collections::BTreeSet;

use machine_config::Part;
use serde_json::{Value, json};

/// MiB for PID 1, containerd, kubelet, kube-proxy and flannel.
const NODE: u64 = 320;
/// MiB for a pod's shim, which runs beside containerd, and for the kubelet's records.
const POD: u64 = 11;
/// MiB for API server, controller manager and scheduler of a cluster with some dozen nodes.
const CONTROL_PLANE: u64 = 1280;
/// MiB for a member with its database in the page cache.
const ETCD: u64 = 768;

/// Returns `kubeReserved`. A kubelet that has to reserve more memory than there is does not start.
pub(super) fn reserved(parts: &BTreeSet<Part>, max_pods: u32, memory_mib: u64) -> Value {
    let has = |part| parts.contains(&part);
    // Only DaemonSets run on other nodes.
    let pods = if has(Part::Worker) { u64::from(max_pods) * POD } else { 0 };
    let mut memory = (NODE + pods).min((memory_mib / 4).max(NODE));
    let mut millicores = 150;
    if has(Part::ControlPlane) {
        memory += CONTROL_PLANE;
        millicores += 300;
    }
    if has(Part::Etcd) {
        memory += ETCD;
        millicores += 100;
    }
    let memory = memory.min(memory_mib / 2);
    json!({ "cpu": format!("{millicores}m"), "memory": format!("{memory}Mi"), "pid": "400" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(parts: &[Part], memory_mib: u64) -> u64 {
        let reserved = reserved(&parts.iter().copied().collect(), 110, memory_mib);
        reserved["memory"].as_str().unwrap().strip_suffix("Mi").unwrap().parse().unwrap()
    }

    #[test]
    fn each_part_of_a_machine_has_its_memory() {
        let (worker, plane) = ([Part::Worker], [Part::ControlPlane]);
        let stacked = [Part::ControlPlane, Part::Etcd];
        let single = [Part::ControlPlane, Part::Etcd, Part::Worker];
        assert_eq!(
            [&worker[..], &plane, &stacked, &single].map(|parts| memory(parts, 16384)),
            [1530, 1600, 2368, 3578]
        );
    }

    #[test]
    fn small_machines_have_memory_left_for_pods() {
        assert_eq!([512, 1536, 4096].map(|size| memory(&[Part::Worker], size)), [256, 384, 1024]);
        assert_eq!(memory(&[Part::ControlPlane, Part::Etcd, Part::Worker], 4096), 2048);
    }
}
