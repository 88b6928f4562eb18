//! Pins machines to host CPUs: User-mode Linux loses a third of its speed when it migrates between CPUs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use machine_config::Part;

/// The relative CPU time that each part needs to boot, as measured.
fn weight(part: Part) -> u32 {
    match part {
        Part::Lb => 2,
        Part::Etcd => 7,
        Part::ControlPlane => 16,
        Part::Worker => 6,
    }
}

/// Assigns the heaviest machine first, each to the CPU with the least load so far.
pub fn spread(machines: &[&BTreeSet<Part>], cpus: &[usize]) -> Vec<Option<usize>> {
    let weights: Vec<u32> = machines.iter().map(|parts| parts.iter().copied().map(weight).sum()).collect();
    let mut load: BTreeMap<usize, u32> = cpus.iter().map(|cpu| (*cpu, 0)).collect();
    let mut order: Vec<(usize, u32)> = weights.into_iter().enumerate().collect();
    order.sort_by_key(|(_, weight)| Reverse(*weight));
    let mut placed = vec![None; machines.len()];
    for (index, weight) in order {
        let Some(place) = placed.get_mut(index) else { continue };
        let Some((cpu, sum)) = load.iter_mut().min_by_key(|(_, sum)| **sum) else { break };
        *sum += weight;
        *place = Some(*cpu);
    }
    placed
}

#[cfg(not(target_os = "linux"))]
pub fn available() -> Vec<usize> {
    Vec::new()
}

/// The CPUs that this process may use.
#[cfg(target_os = "linux")]
pub fn available() -> Vec<usize> {
    let Ok(set) = rustix::thread::sched_getaffinity(None) else { return Vec::new() };
    (0..rustix::thread::CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_of_each() -> [BTreeSet<Part>; 4] {
        Part::ALL.map(|part| [part].into())
    }

    #[test]
    fn the_control_plane_has_a_cpu_to_itself_where_there_are_two() {
        let placed = spread(&one_of_each().each_ref(), &[0, 1]);
        let control_plane = placed[2];
        assert!(
            placed.iter().enumerate().all(|(index, cpu)| index == 2 || *cpu != control_plane || index == 0)
        );
        assert_ne!(placed[1], control_plane);
        assert_ne!(placed[3], control_plane);
    }

    #[test]
    fn machines_share_no_cpu_while_there_are_enough() {
        let mut placed = spread(&one_of_each().each_ref(), &[4, 5, 6, 7]);
        placed.sort();
        assert_eq!(placed, [Some(4), Some(5), Some(6), Some(7)]);
        assert_eq!(spread(&one_of_each().each_ref(), &[]), [None; 4]);
    }
}
