//! The systems that machines run during an upgrade, and the reasons to refuse one. Pure.

use std::collections::{BTreeMap, BTreeSet};

use machine_config::{Arch, Part};

use super::machine::{Machine, System};
use super::skew;

/// The new system of each role and architecture.
pub type Systems = BTreeMap<String, System>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Change<'a> {
    pub machine: &'a Machine,
    pub from: &'a System,
    pub to: &'a System,
}

/// Changes of all healthy machines, including those that keep their system.
fn changes<'a>(machines: &'a [Machine], systems: &'a Systems) -> Vec<Change<'a>> {
    machines.iter().filter_map(|machine| change(machine, systems)).collect()
}

fn change<'a>(machine: &'a Machine, systems: &'a Systems) -> Option<Change<'a>> {
    let from = machine.system.as_ref().ok()?;
    let to = if machine.fixed.is_some() { from } else { systems.get(&machine.image)? };
    Some(Change { machine, from, to })
}

/// Whether a healthy machine still has to be upgraded.
pub(super) fn is_pending(machine: &Machine, systems: &Systems) -> bool {
    change(machine, systems).is_some_and(|change| change.is_pending())
}

impl Change<'_> {
    fn is_pending(&self) -> bool {
        self.from.version != self.to.version
    }
}

/// Reasons against the upgrade. Empty if it may start.
pub fn objections(machines: &[Machine], systems: &Systems) -> Vec<String> {
    let has_update = |machine: &Machine| match machine.system {
        Ok(_) => systems.contains_key(&machine.image),
        Err(_) => systems.keys().any(|image| Arch::split(image).0 == machine.image),
    };
    let missing = machines.iter().filter(|machine| machine.fixed.is_none() && !has_update(machine));
    let missing = BTreeSet::from_iter(missing.map(|machine| Arch::split(&machine.image)));
    let mut found = Vec::from_iter(
        missing.iter().map(|(role, arch)| format!("no update has the role {role} for {arch}")),
    );
    let changes = changes(machines, systems);
    for change @ Change { machine, from, to } in &changes {
        if change.is_pending() && to.generation < from.generation {
            let (name, new, old) = (&machine.name, &from.version, &to.version);
            found.push(format!(
                "{name} runs {new}, which is newer than {old}: sign {old} again with `slipway keys sign`"
            ));
        }
    }
    let next = |part: Part| {
        let next =
            changes.iter().find(|change| change.is_pending() && change.machine.parts.contains(&part))?;
        Some(&next.machine.name)
    };
    let risks = [
        (Part::Etcd, next(Part::Etcd), "etcd could lose its quorum by a reboot of"),
        (Part::ControlPlane, next(Part::ControlPlane), "the cluster could lose its API by a reboot of"),
        (Part::ControlPlane, next(Part::Worker), "its API server must be upgraded before"),
        (Part::Lb, next(Part::Lb), "the cluster could lose its address by a reboot of"),
    ];
    for Machine { name, parts, system, .. } in machines {
        if let Err(why) = system
            && let Some((_, Some(next), risk)) =
                risks.iter().find(|(part, next, _)| parts.contains(part) && next.is_some())
        {
            found.push(format!("{name} is not healthy ({why}): {risk} {next}"));
        }
    }
    found.extend(skew::objections(&changes));
    found
}

/// Describes the machines that an upgrade leaves out.
pub fn left_out(machines: &[Machine], systems: &Systems) -> Vec<String> {
    let problem = |machine: &Machine| {
        let name = &machine.name;
        match (&machine.system, &machine.fixed) {
            (Err(why), _) => Some(format!("{name} is not healthy ({why})")),
            (Ok(system), Some(why)) if system.version != systems.get(&machine.image)?.version => {
                Some(format!("{name} does not upgrade itself ({why})"))
            }
            _ => None,
        }
    };
    machines.iter().filter_map(problem).collect()
}

/// Describes what the machines run after an upgrade has stopped.
pub fn state(machines: &[Machine], systems: &Systems) -> String {
    let has_new = |machine: &&Machine| {
        machine
            .system
            .as_ref()
            .is_ok_and(|system| systems.get(&machine.image).is_some_and(|new| new.version == system.version))
    };
    let upgraded = machines.iter().filter(has_new).count();
    let problems = left_out(machines, systems);
    let health =
        if problems.is_empty() { "all machines are healthy".to_owned() } else { problems.join(", ") };
    format!("{upgraded} of {} machines have the new system; {health}", machines.len())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::rollout::plan::{Goal, plan};

    pub fn system(generation: u64, kubernetes: &str, etcd: &str) -> System {
        let version = |text: &str| (!text.is_empty()).then(|| text.parse().unwrap());
        System {
            version: format!("0.1.0+{generation}"),
            generation,
            kubernetes: version(kubernetes),
            etcd: version(etcd),
        }
    }

    pub fn machine(name: &str, parts: &[Part], system: System) -> Machine {
        Machine {
            name: name.to_owned(),
            image: name.trim_end_matches(char::is_numeric).to_owned(),
            parts: parts.iter().copied().collect(),
            serving: parts.iter().copied().collect(),
            is_leader: false,
            has_joined: true,
            config: Some(1),
            uptime: None,
            system: Ok(system),
            fixed: None,
        }
    }

    fn of(generation: u64, part: Part) -> System {
        match part {
            Part::Lb => system(generation, "", ""),
            Part::Etcd => system(generation, "", "3.6.17"),
            Part::ControlPlane | Part::Worker => system(generation, "1.36.8", ""),
        }
    }

    const ROLES: [(&str, Part); 4] =
        [("lb", Part::Lb), ("etcd", Part::Etcd), ("cp", Part::ControlPlane), ("w", Part::Worker)];

    /// Three machines of each role on generation 1.
    fn cluster() -> Vec<Machine> {
        let machines =
            |(role, part)| (1..=3).map(move |n| machine(&format!("{role}{n}"), &[part], of(1, part)));
        ROLES.into_iter().flat_map(machines).collect()
    }

    fn systems(generation: u64) -> Systems {
        ROLES.into_iter().map(|(role, part)| (role.to_owned(), of(generation, part))).collect()
    }

    fn change(machines: &mut [Machine], name: &str, change: impl FnOnce(&mut Machine)) {
        change(machines.iter_mut().find(|machine| machine.name == name).unwrap());
    }

    fn no_answer() -> Result<System, String> {
        Err("no answer".to_owned())
    }

    fn order(machines: &[Machine], parallel: usize) -> String {
        let plan = plan(machines, &Goal::Systems(systems(2), parallel), &BTreeSet::new());
        plan.groups.iter().map(|group| group.join("+")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn leaders_come_last_and_workers_after_a_first_one_in_groups() {
        let mut machines = cluster();
        change(&mut machines, "etcd1", |machine| machine.is_leader = true);
        change(&mut machines, "lb2", |machine| machine.is_leader = true);
        assert_eq!(objections(&machines, &systems(2)), [""; 0]);
        assert_eq!(order(&machines, 2), "etcd2 etcd3 etcd1 cp1 cp2 cp3 lb1 lb3 lb2 w1 w2+w3");
        assert_eq!(order(&machines, 0), "etcd2 etcd3 etcd1 cp1 cp2 cp3 lb1 lb3 lb2 w1 w2 w3");
    }

    #[test]
    fn machines_with_several_parts_are_upgraded_one_by_one() {
        let parts = [Part::Etcd, Part::ControlPlane, Part::Worker];
        let machines: Vec<Machine> =
            (1..=3).map(|n| machine(&format!("w{n}"), &parts, of(1, Part::Worker))).collect();
        assert_eq!(order(&machines, 3), "w1 w2 w3");
    }

    #[test]
    fn an_interrupted_upgrade_continues_with_the_remaining_machines() {
        let mut machines = cluster();
        for (name, part) in [("etcd1", Part::Etcd), ("etcd2", Part::Etcd), ("cp1", Part::ControlPlane)] {
            change(&mut machines, name, |machine| machine.system = Ok(of(2, part)));
        }
        assert_eq!(objections(&machines, &systems(2)), [""; 0]);
        assert_eq!(order(&machines, 9), "etcd3 cp2 cp3 lb1 lb2 lb3 w1 w2+w3");
        change(&mut machines, "w3", |machine| machine.system = Ok(of(2, Part::Worker)));
        assert_eq!(order(&machines, 9), "etcd3 cp2 cp3 lb1 lb2 lb3 w1+w2");
    }

    #[test]
    fn a_machine_that_is_not_healthy_stops_others_from_rebooting_if_clients_depend_on_both() {
        for (name, reason) in [
            ("etcd2", "quorum by a reboot of etcd1"),
            ("cp3", "API by a reboot of cp1"),
            ("lb1", "address by a reboot of lb2"),
        ] {
            let mut machines = cluster();
            change(&mut machines, name, |machine| machine.system = no_answer());
            let found = objections(&machines, &systems(2));
            assert!(
                found.len() == 1 && found[0].starts_with(name) && found[0].ends_with(reason),
                "{found:?}"
            );
        }
        let mut machines = cluster();
        change(&mut machines, "w2", |machine| machine.system = no_answer());
        assert_eq!(objections(&machines, &systems(2)), [""; 0]);
        assert!(order(&machines, 1).ends_with("lb3 w1 w3"));
    }

    #[test]
    fn workers_wait_for_a_control_plane_that_may_have_an_old_version() {
        let mut machines = cluster();
        for machine in machines.iter_mut().filter(|machine| !machine.parts.contains(&Part::Worker)) {
            machine.system =
                Ok(System { version: systems(2)[&machine.image].version.clone(), ..of(1, Part::Lb) });
        }
        assert_eq!(order(&machines, 1), "w1 w2 w3");
        change(&mut machines, "lb1", |machine| machine.system = no_answer());
        assert_eq!(objections(&machines, &systems(2)), [""; 0]);
        change(&mut machines, "cp3", |machine| machine.system = no_answer());
        let found = objections(&machines, &systems(2));
        assert!(found.len() == 1 && found[0].ends_with("must be upgraded before w1"), "{found:?}");
    }

    #[test]
    fn machines_that_run_from_memory_keep_their_system() {
        let mut machines = cluster();
        for name in ["lb1", "lb2", "lb3"] {
            change(&mut machines, name, |machine| machine.fixed = Some("it runs from memory".to_owned()));
        }
        let mut systems = systems(2);
        assert!(!order(&machines, 1).contains("lb"));
        assert!(left_out(&machines, &systems)[0].contains("memory"));
        systems.remove("lb");
        assert_eq!((objections(&machines, &systems), left_out(&machines, &systems)), (vec![], vec![]));
    }

    #[test]
    fn the_state_after_a_stop_has_the_progress_and_all_problems() {
        let mut machines = cluster();
        change(&mut machines, "etcd1", |machine| machine.system = Ok(of(2, Part::Etcd)));
        let progress = "1 of 12 machines have the new system";
        assert_eq!(state(&machines, &systems(2)), format!("{progress}; all machines are healthy"));
        change(&mut machines, "w1", |machine| machine.system = no_answer());
        assert_eq!(state(&machines, &systems(2)), format!("{progress}; w1 is not healthy (no answer)"));
    }

    #[test]
    fn every_role_needs_a_bundle_that_is_not_older() {
        let mut systems = systems(2);
        systems.remove("lb");
        systems.insert("w".to_owned(), of(0, Part::Worker));
        let found = objections(&cluster(), &systems);
        assert!(found[0].contains("no update has the role lb"), "{found:?}");
        assert!(found.len() == 4 && found[1].starts_with("w1 runs 0.1.0+1"), "{found:?}");
    }

    #[test]
    fn each_architecture_needs_its_own_update_unless_its_machine_is_silent() {
        let worker = |name| machine(name, &[Part::Worker], of(1, Part::Worker));
        let mut machines =
            [worker("worker1"), Machine { image: "worker-arm64".to_owned(), ..worker("worker2") }];
        let x86_64 = Systems::from([("worker".to_owned(), of(2, Part::Worker))]);
        assert_eq!(objections(&machines, &x86_64), ["no update has the role worker for arm64"]);
        let arm64 = Systems::from([("worker-arm64".to_owned(), of(2, Part::Worker))]);
        assert_eq!(objections(&machines, &arm64), ["no update has the role worker for x86-64"]);
        machines[0].system = Err("off".to_owned());
        assert_eq!(objections(&machines, &arm64), [""; 0]);
    }
}
