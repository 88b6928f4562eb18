//! Which machines change next, and which ones the cluster needs now. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Result, ensure};
use machine_config::Part;

use super::machine::Machine;
use super::systems::{self, Systems};

/// Workers that get a config at the same time.
const CONFIGS_AT_ONCE: usize = 16;
/// Machines of any role that get new labels at the same time.
const LABELS_AT_ONCE: usize = 64;

/// The state that a rollout brings machines to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// Each machine runs the system of its role. The number of workers that reboot at the same time.
    Systems(Systems, usize),
    /// Each machine uses its config with this serial. The serials of configs from which only labels and taints differ.
    Configs(BTreeMap<String, u64>, BTreeMap<String, u64>),
    /// These machines have done something once, such as a reboot. The number of workers that do it at the same time.
    Once(BTreeSet<String>, usize),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The names of machines, in groups that change at the same time.
    pub groups: Vec<Vec<String>>,
    /// Machines that keep running, because the cluster needs them until others work again.
    pub postponed: Vec<Postponed>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Postponed {
    pub machine: String,
    pub why: String,
}

impl fmt::Display for Postponed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.machine, self.why)
    }
}

impl Goal {
    /// Whether a machine that answers still needs the change.
    fn is_pending(&self, machine: &Machine) -> bool {
        match self {
            Self::Systems(systems, _) => systems::is_pending(machine, systems),
            // A machine that is not healthy may have been interrupted while it applied its config.
            Self::Configs(serials, _) => serials.get(&machine.name).is_some_and(|serial| {
                machine.config.is_some_and(|config| config < *serial || machine.system.is_err())
            }),
            Self::Once(names, _) => machine.answers() && names.contains(&machine.name),
        }
    }

    /// Whether services of the machine may stop.
    fn interrupts(&self, machine: &Machine) -> bool {
        match self {
            Self::Configs(serials, _) => {
                serials.get(&machine.name).is_some_and(|serial| machine.config < Some(*serial))
            }
            Self::Systems(..) | Self::Once(..) => true,
        }
    }

    /// Whether the machine is healthy, and restarts only its agents.
    fn only_relabels(&self, machine: &Machine) -> bool {
        let Self::Configs(_, relabelled) = self else { return false };
        machine.system.is_ok() && relabelled.get(&machine.name).is_some_and(|it| machine.config == Some(*it))
    }

    fn workers_at_once(&self) -> usize {
        match self {
            Self::Configs(..) => CONFIGS_AT_ONCE,
            Self::Systems(_, workers) | Self::Once(_, workers) => (*workers).max(1),
        }
    }

    /// Fails if the cluster is not in a state for the change.
    pub fn check(&self, machines: &[Machine]) -> Result<()> {
        let objections = match self {
            Self::Systems(systems, _) => systems::objections(machines, systems),
            Self::Configs(..) | Self::Once(..) => Vec::new(),
        };
        ensure!(objections.is_empty(), "the cluster cannot be upgraded now:\n  {}", objections.join("\n  "));
        Ok(())
    }

    /// Describes machines that cannot take part, because of their own problems.
    pub fn left_out(&self, machines: &[Machine]) -> Vec<String> {
        match self {
            Self::Systems(systems, _) => systems::left_out(machines, systems),
            Self::Configs(serials, _) => silent(machines, |name| serials.contains_key(name)),
            Self::Once(names, _) => silent(machines, |name| names.contains(name)),
        }
    }

    /// The turn of a machine that others depend on.
    fn turn(&self, machine: &Machine) -> impl Ord + use<> {
        let order = match self {
            Self::Systems(..) => [Part::Etcd, Part::ControlPlane, Part::Lb],
            Self::Configs(..) | Self::Once(..) => [Part::Lb, Part::Etcd, Part::ControlPlane],
        };
        // New members can join etcd only when all others know them.
        let joins = machine.parts.contains(&Part::Etcd) && !machine.serving.contains(&Part::Etcd);
        // A leader comes last of its kind, so that its role moves once.
        (joins, order.iter().position(|part| machine.parts.contains(part)), machine.is_leader)
    }
}

fn silent(machines: &[Machine], is_wanted: impl Fn(&String) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for machine in machines.iter().filter(|machine| !machine.answers() && is_wanted(&machine.name)) {
        if let Err(why) = &machine.system {
            found.push(format!("{} is not healthy ({why})", machine.name));
        }
    }
    found
}

/// Plans the rest of a rollout. Machines in `done` have had their turn.
pub fn plan(machines: &[Machine], goal: &Goal, done: &BTreeSet<String>) -> Plan {
    let mut plan = Plan::default();
    let mut pending = Vec::new();
    for machine in machines.iter().filter(|machine| !done.contains(&machine.name) && goal.is_pending(machine))
    {
        match needed(machine, machines).filter(|_| goal.interrupts(machine)) {
            Some(why) => plan.postponed.push(Postponed { machine: machine.name.clone(), why }),
            None => pending.push(machine),
        }
    }
    pending.sort_by_key(|machine| goal.turn(machine));
    let names = |group: &[&Machine]| group.iter().map(|machine| machine.name.clone()).collect();
    if pending.iter().all(|machine| goal.only_relabels(machine)) {
        let (first, rest) = pending.split_at(if done.is_empty() { pending.len().min(1) } else { 0 });
        plan.groups = first.chunks(1).chain(rest.chunks(LABELS_AT_ONCE)).map(names).collect();
        return plan;
    }
    let (workers, others): (Vec<&Machine>, Vec<&Machine>) =
        pending.into_iter().partition(|machine| machine.is_worker());
    // A first worker shows whether the change works, before others follow in groups.
    let has_change = |machine: &&Machine| done.contains(&machine.name) || !goal.is_pending(machine);
    let has_first =
        machines.iter().filter(has_change).any(|machine| machine.is_worker() && machine.system.is_ok());
    let first = if has_first { 0 } else { workers.len().min(1) };
    let (first, rest) = workers.split_at(first);
    let workers = [first].into_iter().chain(rest.chunks(goal.workers_at_once()));
    let others = others.chunks(1);
    let groups: Vec<&[&Machine]> = match goal {
        Goal::Systems(..) => others.chain(workers).collect(),
        // A bad config does the least harm on a worker.
        Goal::Configs(..) | Goal::Once(..) => workers.chain(others).collect(),
    };
    plan.groups = groups.into_iter().filter(|group| !group.is_empty()).map(names).collect();
    plan
}

/// Why the cluster needs a machine until others work again.
///
/// Where all others work and are still too few, such as in a cluster with one control plane, waiting would not help.
pub fn needed(machine: &Machine, machines: &[Machine]) -> Option<String> {
    machine.serving.iter().find_map(|part| {
        let (loss, enough): (_, fn(usize) -> usize) = match part {
            Part::Etcd => ("etcd could lose its quorum", |members| members / 2 + 1),
            Part::ControlPlane => ("the cluster could lose its API", |_| 1),
            Part::Lb => ("the cluster could lose its address", |_| 1),
            Part::Worker => return None,
        };
        let is_other =
            |other: &&Machine| other.name != machine.name && other.has_joined && other.parts.contains(part);
        let others = machines.iter().filter(is_other);
        let (serving, broken): (Vec<&Machine>, Vec<&Machine>) =
            others.partition(|other| other.serving.contains(part));
        let first = broken.first()?;
        let members = serving.len() + broken.len() + 1;
        (serving.len() < enough(members)).then(|| {
            let (name, why) = (&first.name, first.system.as_ref().err().map_or("not ready", String::as_str));
            format!("{name} is not healthy ({why}): {loss} by a restart of {}", machine.name)
        })
    })
}

/// Like [`needed`], for machines that stop at the same time.
pub fn needed_together(names: &[String], mut machines: Vec<Machine>) -> Option<String> {
    for name in names {
        let Some(at) = machines.iter().position(|machine| machine.name == *name) else { continue };
        if let Some(why) = needed(&machines[at], &machines) {
            return Some(why);
        }
        machines[at].serving.clear();
        machines[at].system = Err("this command stops it, too".to_owned());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::systems::tests::{machine, system};
    use super::*;

    /// Two load balancers, three members of etcd, two control planes and some workers, with config 1.
    fn cluster(workers: usize) -> Vec<Machine> {
        let kinds = [
            ("lb", Part::Lb, 2),
            ("etcd", Part::Etcd, 3),
            ("cp", Part::ControlPlane, 2),
            ("w", Part::Worker, workers),
        ];
        let machines = |(role, part, count)| {
            (1..=count).map(move |n| machine(&format!("{role}{n}"), &[part], system(1, "1.36.8", "3.6.17")))
        };
        kinds.into_iter().flat_map(machines).collect()
    }

    fn switch_off(machines: &mut [Machine], name: &str) {
        let machine = machines.iter_mut().find(|machine| machine.name == name).unwrap();
        (machine.system, machine.config) = (Err("no answer".to_owned()), None);
        machine.serving.clear();
    }

    fn configs(machines: &[Machine]) -> Goal {
        Goal::Configs(serials(machines, 2), BTreeMap::new())
    }

    fn serials(machines: &[Machine], serial: u64) -> BTreeMap<String, u64> {
        machines.iter().map(|machine| (machine.name.clone(), serial)).collect()
    }

    fn order(plan: &Plan) -> String {
        plan.groups.iter().map(|group| group.join("+")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_new_config_is_tried_on_a_worker_and_new_members_of_etcd_come_last() {
        let mut machines = cluster(3);
        machines[0].is_leader = true;
        machines[2].serving.clear();
        let found = plan(&machines, &configs(&machines), &BTreeSet::new());
        assert_eq!(order(&found), "w1 w2+w3 lb2 lb1 cp1 cp2 etcd1");
        assert_eq!(found.postponed.len(), 2, "etcd2 and etcd3 are needed until etcd1 works");
        machines[2].has_joined = false;
        let found = plan(&machines, &configs(&machines), &BTreeSet::new());
        assert_eq!(order(&found), "w1 w2+w3 lb2 lb1 etcd2 etcd3 cp1 cp2 etcd1");
    }

    #[test]
    fn labels_reach_all_roles_together_unless_a_machine_has_missed_a_config() {
        let mut machines = cluster(293);
        let goal = Goal::Configs(serials(&machines, 2), serials(&machines, 1));
        let sizes = |machines: &[Machine]| {
            plan(machines, &goal, &BTreeSet::new()).groups.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(&machines), [1, 64, 64, 64, 64, 43]);
        machines[2].config = Some(0);
        assert!(sizes(&machines).ends_with(&[1; 7]));
    }

    #[test]
    fn machines_that_the_cluster_needs_wait_until_others_work() {
        for (off, kept) in [("etcd2", "etcd1 etcd3"), ("cp1", "cp2"), ("lb1", "lb2"), ("w1", "")] {
            let mut machines = cluster(2);
            switch_off(&mut machines, off);
            let found = plan(&machines, &configs(&machines), &BTreeSet::new());
            let names: Vec<&str> =
                found.postponed.iter().map(|postponed| postponed.machine.as_str()).collect();
            assert_eq!(names.join(" "), kept);
            assert!(found.postponed.iter().all(|postponed| postponed.why.starts_with(off)));
            assert!(!found.groups.is_empty());
        }
    }

    #[test]
    fn two_of_three_members_do_not_stop_together() {
        let why = |names: [&str; 2]| needed_together(&names.map(str::to_owned), cluster(1));
        assert_eq!(why(["etcd1", "cp1"]), None);
        assert!(why(["etcd1", "etcd3"]).unwrap().contains("etcd could lose its quorum"));
    }

    #[test]
    fn a_cluster_without_spare_machines_changes_if_all_work() {
        let parts = [Part::Etcd, Part::ControlPlane, Part::Worker];
        let single = [machine("all", &parts, system(1, "1.36.8", "3.6.17"))];
        assert_eq!(order(&plan(&single, &configs(&single), &BTreeSet::new())), "all");
    }

    #[test]
    fn a_config_that_a_machine_uses_already_interrupts_nothing() {
        let mut machines = cluster(0);
        switch_off(&mut machines, "etcd2");
        machines[2].config = Some(2);
        machines[2].system = Err("waiting for logs".to_owned());
        let found = plan(&machines, &configs(&machines), &BTreeSet::new());
        assert!(order(&found).contains("etcd1") && !order(&found).contains("etcd3"), "{found:?}");
    }
}
