//! All that the monitor knows.

use std::collections::BTreeMap;
use std::time::Instant;

use fleet::node::Target;
use fleet::node::site::OutsideLab;
use node_api::reply::{Certificate, Etcd, Status, Upgrade};

use super::change::Change;
use super::history::Series;
use super::objects::Objects;
use super::requests::Requests;

#[derive(Debug)]
pub struct State {
    pub cluster: String,
    /// In the order of the cluster's description.
    pub machines: Vec<Machine>,
    /// None without a kubeconfig.
    pub kubernetes: Option<KubernetesState>,
    pub cpu: Series,
    pub memory: Series,
    pub requests: Series,
}

#[derive(Debug)]
pub struct Machine {
    pub target: fleet::node::Machine,
    pub name: String,
    pub role: String,
    pub outside: Option<OutsideLab>,
    /// When the machine answered last. At first, when the monitor started.
    pub answered: Instant,
    /// Why the last request failed.
    pub error: Option<String>,
    pub status: Option<Status>,
    pub upgrade: Option<Upgrade>,
    pub etcd: Option<Etcd>,
    pub certificates: Vec<Certificate>,
    /// Busy CPUs.
    pub cpu: Series,
    /// Bytes in use.
    pub memory: Series,
    /// Uptime and CPU time at the last sample, in milliseconds.
    sampled: Option<(u64, u64)>,
}

#[derive(Debug)]
pub struct KubernetesState {
    /// When the API answered last. At first, when the monitor started.
    pub answered: Instant,
    pub error: Option<String>,
    pub objects: Objects,
    /// Why a kind of objects cannot be read, by kind.
    pub unreadable: BTreeMap<&'static str, String>,
    pub change: Change,
    pub requests: Requests,
}

impl State {
    pub fn new(target: &Target, has_api: bool, now: Instant) -> Self {
        Self {
            cluster: target.cluster.clone(),
            machines: target.machines.iter().map(|machine| Machine::new(machine, now)).collect(),
            kubernetes: has_api.then(|| KubernetesState {
                answered: now,
                error: None,
                objects: Objects::default(),
                unreadable: BTreeMap::new(),
                change: Change::default(),
                requests: Requests::default(),
            }),
            cpu: Series::default(),
            memory: Series::default(),
            requests: Series::default(),
        }
    }

    /// Adds the present figures to all series.
    pub fn sample(&mut self, now: Instant) {
        self.machines.iter_mut().for_each(|machine| machine.sample(now));
        let sum = |value: fn(&Machine) -> Option<f64>| {
            self.machines.iter().filter_map(value).reduce(|sum, one| sum + one)
        };
        // A machine that misses a sample has not freed its memory.
        let memory = sum(|machine| machine.memory.last()).and(sum(|machine| machine.memory.last_known()));
        let cpu = sum(|machine| machine.cpu.last());
        self.cpu.push(cpu);
        self.memory.push(memory);
        self.requests.push(self.kubernetes.as_ref().and_then(|api| api.requests.per_second(now)));
    }
}

impl KubernetesState {
    pub fn answers(&mut self) {
        self.answered = Instant::now();
        self.error = None;
    }
}

impl Machine {
    pub fn new(machine: &fleet::node::Machine, now: Instant) -> Self {
        Self {
            target: machine.clone(),
            name: machine.name.clone(),
            role: machine.role.clone(),
            outside: machine.address.as_ref().err().cloned(),
            answered: now,
            error: None,
            status: None,
            upgrade: None,
            etcd: None,
            certificates: Vec::new(),
            cpu: Series::default(),
            memory: Series::default(),
            sampled: None,
        }
    }

    /// Whether the last answer is so old that the machine must have a problem.
    pub fn is_silent(&self, now: Instant) -> bool {
        now.duration_since(self.answered) > super::machines::SILENT_AFTER
    }

    fn sample(&mut self, now: Instant) {
        let status = self.status.as_ref().filter(|_| !self.is_silent(now));
        let times = status.and_then(|status| Some((status.uptime_ms, status.cpu?.busy_ms)));
        // After a reboot, both times begin again.
        let passed = times.zip(self.sampled).and_then(|(now, before)| {
            Some((now.0.checked_sub(before.0).filter(|uptime| *uptime > 0)?, now.1.checked_sub(before.1)?))
        });
        self.cpu.push(passed.map(|(uptime, busy)| float(busy) / float(uptime)));
        self.memory.push(status.map(used_memory));
        self.sampled = times;
    }
}

/// In bytes.
pub fn used_memory(status: &Status) -> f64 {
    float(status.memory.total_bytes.saturating_sub(status.memory.available_bytes))
}

#[allow(clippy::cast_precision_loss, reason = "a chart shows three digits")]
fn float(count: u64) -> f64 {
    count as f64
}
