//! Checks `volumes` of machines.

use machine_config::Part;
use machine_config::machine::DiskSelector;
use machine_config::volumes::VolumeName;

use super::{Description, Diagnostics, disk};

pub(super) fn check(plan: &mut Description, errors: &mut Diagnostics<'_>) {
    for (n, machine) in plan.machines.iter_mut().enumerate() {
        let (is_node, mut taken) = (machine.is_node(), Vec::from_iter(machine.disk.clone()));
        for (name, selector) in machine.volumes.selectors() {
            let mut refuse = |problem| errors.add(&format!("machine.{n}.volumes.{name}"), problem);
            match disk::selector(selector) {
                Ok(known) => *selector = known,
                Err(problem) => refuse(problem),
            }
            let is_used = match name {
                VolumeName::Etcd => machine.parts.contains(&Part::Etcd),
                VolumeName::Containerd => is_node,
                VolumeName::Local => machine.parts.contains(&Part::Worker),
            };
            if !is_used {
                refuse(format!("the role {} has no volume {name}", machine.role));
            }
            if taken.contains(selector) && matches!(selector, DiskSelector::Serial(_) | DiskSelector::Path(_))
            {
                refuse(format!("the disk with {selector} is named twice: each volume needs a whole disk"));
            }
            taken.push(selector.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse_shipped;
    use crate::cluster::examples::DEMO;

    #[test]
    fn mistakes_in_the_volumes_of_a_worker_are_named() {
        let parse = |volumes| parse_shipped(&format!("{DEMO}disk = '/dev/sda'\nvolumes = {{ {volumes} }}"));
        parse("local = '/dev/sdb', containerd.serial = 'X'").unwrap();
        for (volumes, reason) in [
            ("etcd = '/dev/sdb'", "the role worker has no volume etcd"),
            ("local = '/dev/sda'", "named twice"),
            ("containers = '/dev/sdb'", "containerd"),
        ] {
            let error = parse(volumes).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
