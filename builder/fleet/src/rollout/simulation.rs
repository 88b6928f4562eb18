//! Rollouts of simulated clusters, with machines that fail and operators that are interrupted. Each cluster has a seed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use anyhow::{Result, anyhow};
use fastrand::Rng;
use machine_config::Part;
use progress::Progress;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::engine::{Failure, Report, World, run};
use super::machine::Machine;
use super::plan::Goal;
use super::systems::tests::{machine, system};

const SEEDS: u64 = 60;
const CONFIG: u64 = 7;

struct Simulated {
    seed: u64,
    goal: Goal,
    state: RefCell<State>,
    interrupted: Notify,
}

struct State {
    rng: Rng,
    machines: Vec<Machine>,
    /// When a machine is back, and how.
    off: BTreeMap<String, (Instant, Machine)>,
    /// Whether machines fail and operators are interrupted.
    is_rough: bool,
    changes: usize,
    faults: usize,
    interruptions: usize,
}

impl State {
    fn position(&self, name: &str) -> usize {
        self.machines.iter().position(|machine| machine.name == name).unwrap()
    }

    fn switch_off(&mut self, name: &str, time: Duration, next: Machine) {
        let n = self.position(name);
        let machine = &mut self.machines[n];
        (machine.system, machine.config, machine.is_leader) = (Err("no answer".to_owned()), None, false);
        machine.serving.clear();
        self.off.insert(name.to_owned(), (Instant::now() + time, next));
        self.elect();
    }

    /// Switches machines on again, and gives etcd and the VIP a leader.
    fn pass_time(&mut self) {
        let is_back = |_: &String, (at, _): &mut (Instant, Machine)| *at <= Instant::now();
        let back: Vec<_> = self.off.extract_if(.., is_back).collect();
        for (name, (_, machine)) in back {
            let n = self.position(&name);
            self.machines[n] = Machine { is_leader: false, ..machine };
        }
        self.elect();
    }

    fn elect(&mut self) {
        for part in [Part::Etcd, Part::Lb] {
            if !self.machines.iter().any(|machine| machine.is_leader && machine.parts.contains(&part)) {
                let next = self.machines.iter_mut().find(|machine| machine.serving.contains(&part));
                next.into_iter().for_each(|machine| machine.is_leader = true);
            }
        }
    }

    /// The rules that no rollout may break.
    fn check(&self, name: &str, seed: u64) {
        let own = &self.machines[self.position(name)];
        for part in own.serving.iter().filter(|part| **part != Part::Worker) {
            let members = self.machines.iter().filter(|machine| machine.parts.contains(part));
            let works = members.clone().filter(|machine| machine.serving.contains(part)).count();
            let all = members.count();
            let is_enough = match part {
                Part::Etcd => 2 * (works - 1) > all,
                _ => works > 1,
            };
            assert!(
                is_enough || works == all,
                "seed {seed}: {name} stops, and {part:?} with it: {works} of {all} work"
            );
        }
    }
}

impl Simulated {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut machines = Vec::new();
        let stacked = rng.bool();
        let kinds: [(&str, &[Part], usize); 4] = [
            ("lb", &[Part::Lb], rng.usize(0..4)),
            ("etcd", &[Part::Etcd], if stacked { 0 } else { [1, 3, 5][rng.usize(0..3)] }),
            (
                "cp",
                if stacked { &[Part::Etcd, Part::ControlPlane] } else { &[Part::ControlPlane] },
                rng.usize(1..6),
            ),
            ("w", &[Part::Worker], rng.usize(0..300)),
        ];
        for (role, parts, count) in kinds {
            machines.extend(
                (0..count).map(|n| machine(&format!("{role}{n}"), parts, system(1, "1.36.8", "3.6.17"))),
            );
        }
        let names =
            |machines: &[Machine]| machines.iter().map(|machine| machine.name.clone()).collect::<Vec<_>>();
        let goal = match rng.u8(0..3) {
            0 => {
                let roles =
                    machines.iter().map(|machine| (machine.image.clone(), system(2, "1.37.0", "3.6.18")));
                Goal::Systems(roles.collect(), rng.usize(1..9))
            }
            1 => Goal::Configs(
                names(&machines).into_iter().map(|name| (name, CONFIG)).collect(),
                BTreeMap::new(),
            ),
            _ => Goal::Once(names(&machines).into_iter().collect(), rng.usize(1..9)),
        };
        let mut state = State {
            rng,
            machines,
            off: BTreeMap::new(),
            is_rough: true,
            changes: 0,
            faults: 0,
            interruptions: 0,
        };
        state.elect();
        Self { seed, goal, state: RefCell::new(state), interrupted: Notify::new() }
    }

    /// The machine with the change.
    fn changed(&self, machine: &Machine) -> Machine {
        let mut machine = machine.clone();
        match &self.goal {
            Goal::Systems(systems, _) => machine.system = Ok(systems[&machine.image].clone()),
            Goal::Configs(serials, _) => machine.config = serials.get(&machine.name).copied(),
            Goal::Once(..) => {}
        }
        machine
    }
}

impl World for Simulated {
    type Done = ();

    async fn observe(&self, names: Option<&BTreeSet<String>>) -> Result<Vec<Machine>> {
        let mut state = self.state.borrow_mut();
        state.pass_time();
        let is_wanted = |machine: &&Machine| names.is_none_or(|names| names.contains(&machine.name));
        Ok(state.machines.iter().filter(is_wanted).cloned().collect())
    }

    async fn record(&self, _: &[String]) -> Result<()> {
        Ok(())
    }

    async fn change(&self, name: &str) -> Result<(), Failure> {
        let (time, fails, is_interrupted) = {
            let state = &mut *self.state.borrow_mut();
            state.changes += 1;
            let own = state.machines[state.position(name)].clone();
            if own.config.is_none() {
                return Err(Failure::NoAnswer(anyhow!("no answer")));
            }
            state.check(name, self.seed);
            let time = Duration::from_secs(state.rng.u64(1..90));
            let fails = state.is_rough && state.rng.u8(..) < 5;
            let next = if fails { own } else { self.changed(&own) };
            state.switch_off(name, time, next);
            if state.is_rough && state.rng.u8(..) < 20 {
                let victim = state.rng.usize(..state.machines.len());
                let victim = state.machines[victim].clone();
                if victim.config.is_some() {
                    state.faults += 1;
                    let time = Duration::from_secs(state.rng.u64(1..3000));
                    state.switch_off(&victim.name.clone(), time, victim);
                }
            }
            let is_interrupted = state.is_rough && state.rng.u8(..) < 5;
            state.interruptions += usize::from(is_interrupted);
            (time, fails, is_interrupted)
        };
        if is_interrupted {
            self.interrupted.notify_one();
            pending::<()>().await;
        }
        sleep(time).await;
        if fails { Err(Failure::Stop(anyhow!("it went back"))) } else { Ok(()) }
    }
}

#[tokio::test(start_paused = true)]
async fn rollouts_never_cost_the_cluster_its_quorum_its_api_or_its_address() {
    let (mut machines, mut changes, mut faults, mut interruptions) = (0, 0, 0, 0);
    for seed in 0..SEEDS {
        let world = Simulated::new(seed);
        let progress = Progress::silent();
        for _ in 0..20 {
            let mut report = Report::default();
            tokio::select! {
                // Refused while others are broken.
                outcome = run(&world, &world.goal, &progress, &mut report) => drop(outcome),
                () = world.interrupted.notified() => {}
            }
            sleep(Duration::from_secs(60)).await;
        }
        world.state.borrow_mut().is_rough = false;
        sleep(Duration::from_secs(3000)).await;
        let mut report = Report::default();
        run(&world, &world.goal, &progress, &mut report)
            .await
            .unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
        let state = world.state.borrow();
        assert!(report.postponed.is_empty() && report.failed.is_empty(), "seed {seed}: {report:?}");
        let is_complete = match &world.goal {
            Goal::Once(names, _) => report.done.len() == names.len(),
            _ => state.machines.iter().all(|machine| {
                *machine == Machine { is_leader: machine.is_leader, ..world.changed(machine) }
            }),
        };
        assert!(is_complete, "seed {seed}: not all machines have changed");
        machines += state.machines.len();
        changes += state.changes;
        faults += state.faults;
        interruptions += state.interruptions;
    }
    println!(
        "{SEEDS} clusters, {machines} machines, {changes} changes, {faults} failures, {interruptions} interruptions"
    );
}
