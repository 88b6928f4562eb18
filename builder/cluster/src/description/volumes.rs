//! Checks `mirror` and `volumes` of machines.

use machine_config::Part;
use machine_config::machine::DiskSelector;
use machine_config::volumes::VolumeName;

use super::{Description, Diagnostics, disk};

pub(super) fn check(plan: &mut Description, errors: &mut Diagnostics<'_>) {
    for (n, machine) in plan.machines.iter_mut().enumerate() {
        let (is_node, mut taken) = (machine.is_node(), Vec::from_iter(machine.disk.clone()));
        if let Some(mirror) = &mut machine.mirror {
            let mut refuse = |problem: &str| errors.add(&format!("machine.{n}.mirror"), problem);
            match disk::selector(mirror) {
                Err(problem) => refuse(&problem),
                Ok(_) if taken.is_empty() => {
                    refuse("a mirror also needs `disk`, which selects the first disk")
                }
                Ok(known) if taken.contains(&known) => {
                    refuse("`disk` and `mirror` must select different disks: use `serial`")
                }
                Ok(known) => *mirror = known,
            }
            taken.push(mirror.clone());
        }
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
    use crate::examples::DEMO;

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

    #[test]
    fn wrong_mirrors_and_tang_servers_are_refused() {
        let tang = |url, length| {
            format!("[[system.disk-encryption.tang]]\nurl = '{url}'\nthumbprint = '{}'", "a".repeat(length))
        };
        let parse = |lines: &str| super::super::parse_shipped(&format!("{}{lines}", crate::examples::DEMO));
        parse(&format!("disk = 'sda'\nmirror = 'sdb'\n{}", tang("http://tang", 43))).unwrap();
        for (lines, reason) in [
            ("mirror = 'sdb'", "also needs `disk`"),
            ("disk = 'sda'\nmirror = '/dev/sda'", "different disks"),
            ("disk = 'sda'\nmirror = 'sdb'\nvolumes.local = 'sdb'", "named twice"),
            ("[system]\ndisk-encryption = true", "{ tpm = true }"),
            (&tang("https://tang", 43), "use http://"),
            (&tang("http://tang", 27), "43 characters"),
        ] {
            let error = parse(lines).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
