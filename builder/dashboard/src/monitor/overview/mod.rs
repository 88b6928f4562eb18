//! The overview of a cluster, as a document for the dashboard's page.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fleet::pods::Phase;
use jiff::Timestamp;
use node_api::reply::{Stage, UpgradePhase};
use serde::Serialize;

use super::history::{SAMPLE_INTERVAL, Series};
use super::objects::{Key, Object, Workload};
use super::problems::{self, Problem};
use super::state::{KubernetesState, Machine, State, used_memory};

#[derive(Debug, Serialize)]
pub struct Overview {
    pub cluster: String,
    /// By this host's clock.
    pub time: String,
    /// The worst first.
    pub problems: Vec<Problem>,
    pub change: Option<ChangeView>,
    pub charts: Charts,
    /// In the order of the cluster's description.
    pub machines: Vec<MachineView>,
    /// Whether there is a kubeconfig.
    pub has_kubernetes: bool,
    pub namespaces: Vec<NamespaceView>,
    pub certificates: Vec<CertificateView>,
    pub etcd: Vec<EtcdView>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Needs an operator now.
    Bad,
    /// Needs an operator soon.
    Warn,
    /// Changes by itself.
    Busy,
    Good,
    /// Not expected to run.
    Off,
}

#[derive(Debug, Serialize)]
pub struct ChangeView {
    pub operator: Option<String>,
    pub machines: Vec<String>,
    pub is_interrupted: bool,
}

#[derive(Debug, Serialize)]
pub struct Charts {
    pub interval_seconds: u64,
    /// Busy CPUs of all machines.
    pub cpu: Series,
    pub cpus: u32,
    /// Bytes in use on all machines.
    pub memory: Series,
    pub memory_bytes: u64,
    /// Requests to the Kubernetes API per second.
    pub requests: Series,
}

#[derive(Debug, Serialize)]
pub struct MachineView {
    pub name: String,
    pub role: String,
    pub level: Level,
    pub stage: String,
    /// The machine's first problem, or the services that are not ready.
    pub note: String,
    pub uptime_seconds: Option<u64>,
    pub services_good: u32,
    pub services_wanted: u32,
    /// Busy CPUs.
    pub cpu: Option<f64>,
    pub cpus: Option<u32>,
    pub memory: Option<f64>,
    pub memory_bytes: Option<u64>,
    pub version: String,
    /// Grows with each build of a system.
    pub generation: Option<u64>,
    /// The state of its Node, if there is one.
    pub node: Option<String>,
    pub pods: usize,
}

#[derive(Debug, Default, Serialize)]
pub struct NamespaceView {
    pub name: String,
    pub is_terminating: bool,
    pub workloads: Vec<WorkloadView>,
}

#[derive(Debug, Serialize)]
pub struct WorkloadView {
    pub kind: String,
    pub name: String,
    pub level: Level,
    pub ready: u64,
    pub wanted: u64,
    /// Why pods do not run.
    pub why: String,
    /// A pod that does not run.
    #[serde(skip)]
    pub pod: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct CertificateView {
    pub name: String,
    pub level: Level,
    pub machines: usize,
    /// Of the first one that expires.
    pub days: i64,
    pub expires: String,
    pub renews_itself: bool,
}

#[derive(Debug, Serialize)]
pub struct EtcdView {
    pub machine: String,
    pub level: Level,
    pub state: &'static str,
    pub size_bytes: Option<u64>,
    pub quota_bytes: Option<u64>,
    /// The latest snapshot (RFC 3339).
    pub snapshot: Option<String>,
    pub snapshots: usize,
    /// The latest snapshot in the snapshot store.
    pub copied: Option<String>,
}

pub fn of(state: &State, now: Instant, time: Timestamp) -> Overview {
    let kubernetes = state.kubernetes.as_ref();
    let change = kubernetes.and_then(|known| known.change.current(now));
    let namespaces = kubernetes.map(|known| namespaces(known, time)).unwrap_or_default();
    let pods = kubernetes.map(pods_by_node).unwrap_or_default();
    let is_changing = |machine: &Machine| {
        change
            .as_ref()
            .is_some_and(|change| !change.is_interrupted && change.machines.contains(&machine.name))
    };
    let conditions: Vec<Condition> =
        state.machines.iter().map(|machine| condition(machine, is_changing(machine), now)).collect();
    let problems = problems::of(state, &conditions, change.as_ref(), &namespaces, now);
    let machines = state.machines.iter().zip(conditions).map(|(machine, condition)| {
        let pods = pods.get(machine.name.as_str()).copied().unwrap_or(0);
        machine_view(machine, condition, kubernetes, pods, now)
    });
    let status = || state.machines.iter().filter_map(|machine| machine.status.as_ref());
    Overview {
        cluster: state.cluster.clone(),
        time: time.to_string(),
        problems,
        charts: Charts {
            interval_seconds: SAMPLE_INTERVAL.as_secs(),
            cpu: state.cpu.clone(),
            cpus: status().filter_map(|status| status.cpu).map(|cpu| cpu.count).sum(),
            memory: state.memory.clone(),
            memory_bytes: status().map(|status| status.memory.total_bytes).sum(),
            requests: state.requests.clone(),
        },
        machines: machines.collect(),
        change: change.map(|change| ChangeView {
            operator: change.operator,
            machines: change.machines,
            is_interrupted: change.is_interrupted,
        }),
        has_kubernetes: kubernetes.is_some(),
        namespaces,
        certificates: certificates(&state.machines, time),
        etcd: state.machines.iter().filter_map(|machine| etcd(machine, now)).collect(),
    }
}

/// Level and stage of a machine.
#[derive(Debug)]
pub struct Condition {
    pub level: Level,
    pub stage: String,
}

/// How long a machine may take to reboot.
const REBOOT_SECONDS: u64 = 180;
/// How long a boot may take until all services are ready.
const BOOT_MS: u64 = 300_000;

fn condition(machine: &Machine, is_changing: bool, now: Instant) -> Condition {
    let of = |level, stage: &str| Condition { level, stage: stage.to_owned() };
    if let Some(outside) = &machine.outside {
        return of(Level::Off, &outside.to_string());
    }
    let silence = now.duration_since(machine.answered).as_secs();
    let Some(status) = &machine.status else {
        return if machine.is_silent(now) {
            of(Level::Bad, "no answer")
        } else {
            of(Level::Busy, "connecting")
        };
    };
    if machine.is_silent(now) {
        let reboots = is_changing || matches!(status.stage, Stage::Rebooting);
        return match status.stage {
            _ if reboots && silence < REBOOT_SECONDS => of(Level::Busy, "rebooting"),
            Stage::ShuttingDown => of(Level::Off, "off"),
            _ => of(Level::Bad, "no answer"),
        };
    }
    match status.stage {
        Stage::Booting if status.uptime_ms > BOOT_MS => of(Level::Warn, "booting"),
        Stage::Booting => of(Level::Busy, "booting"),
        Stage::Rebooting => of(Level::Busy, "rebooting"),
        Stage::ShuttingDown => of(Level::Busy, "shutting down"),
        Stage::Up if !status.degraded_by.is_empty() => of(Level::Bad, "degraded"),
        Stage::Up if is_changing => of(Level::Busy, "changing"),
        Stage::Up if !status.alarms.is_empty() || !status.waiting_for.is_empty() => of(Level::Warn, "up"),
        Stage::Up => of(Level::Good, "up"),
    }
}

fn machine_view(
    machine: &Machine,
    Condition { mut level, stage }: Condition,
    kubernetes: Option<&KubernetesState>,
    pods: usize,
    now: Instant,
) -> MachineView {
    let status = machine.status.as_ref().filter(|_| !machine.is_silent(now));
    let node = kubernetes.and_then(|known| known.objects.node(&machine.name));
    let upgrade = machine.upgrade.as_ref();
    let mut notes: Vec<String> = Vec::new();
    if level == Level::Bad && status.is_none() {
        let why = machine.error.as_ref().map_or_else(String::new, |error| format!(": {error}"));
        notes.push(format!("for {}{why}", duration(now.duration_since(machine.answered))));
    }
    if let Some(status) = status {
        if upgrade.is_some_and(|upgrade| upgrade.phase == UpgradePhase::Trial) {
            notes.push("tries a new system".to_owned());
        }
        notes.extend(status.alarms.iter().map(|alarm| format!("{}: {}", alarm.service, alarm.text)));
        if !status.waiting_for.is_empty() {
            notes.push(format!("waiting for {}", status.waiting_for.join(", ")));
        }
    }
    if let Some(node) = node
        && status.is_some()
    {
        notes.extend(node.alarms.iter().map(|alarm| alarm.text.clone()));
        if level == Level::Good && !node.alarms.is_empty() {
            level = Level::Warn;
        }
    }
    MachineView {
        name: machine.name.clone(),
        role: machine.role.clone(),
        level,
        stage,
        note: notes.into_iter().next().unwrap_or_default(),
        uptime_seconds: status.map(|status| status.uptime_ms / 1000),
        services_good: status.map_or(0, |status| status.services_good),
        services_wanted: status.map_or(0, |status| status.services_wanted),
        cpu: machine.cpu.last(),
        cpus: status.and_then(|status| Some(status.cpu?.count)),
        memory: status.map(used_memory),
        memory_bytes: status.map(|status| status.memory.total_bytes),
        version: upgrade.map_or_else(String::new, |upgrade| upgrade.version.clone()),
        generation: upgrade.and_then(|upgrade| upgrade.generation),
        node: node.map(|node| {
            let ready = if node.is_ready { "Ready" } else { "NotReady" };
            format!("{ready}{}", if node.is_cordoned { ", cordoned" } else { "" })
        }),
        pods,
    }
}

fn duration(passed: Duration) -> String {
    match passed.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

fn pods_by_node(known: &KubernetesState) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for (_, object) in known.objects.iter() {
        if let Object::Pod(pod) = object
            && let Some(node) = &pod.node
        {
            *counts.entry(node.as_str()).or_default() += 1;
        }
    }
    counts
}

/// Pods of a workload.
#[derive(Default)]
struct Pods<'a> {
    all: u64,
    good: u64,
    /// The most severe problem, and its pod.
    worst: Option<(Level, &'a str, &'a str)>,
}

/// For this time, a pod that starts has no problem.
const START_SECONDS: i64 = 60;

fn namespaces(known: &KubernetesState, time: Timestamp) -> Vec<NamespaceView> {
    let age = |created: Option<Timestamp>| created.map_or(i64::MAX, |at| time.duration_since(at).as_secs());
    let mut pods: BTreeMap<(&str, &str, &str), Pods<'_>> = BTreeMap::new();
    let mut found: BTreeMap<&str, NamespaceView> = BTreeMap::new();
    for (Key { namespace, name, .. }, object) in known.objects.iter() {
        match object {
            Object::Namespace { is_terminating } => {
                found.entry(name).or_default().is_terminating = *is_terminating
            }
            Object::Pod(pod) => {
                let owner = pod.owner.as_ref().map_or(("Pod", name.as_str()), |(kind, name)| (kind, name));
                let of_owner = pods.entry((namespace, owner.0, owner.1)).or_default();
                let problem = match &pod.phase {
                    Phase::Terminating => continue,
                    Phase::Running | Phase::Done => None,
                    Phase::Failing(why) => Some((Level::Bad, why.as_str(), name.as_str())),
                    Phase::Starting(why) if age(pod.created) < START_SECONDS => {
                        Some((Level::Busy, why.as_str(), name.as_str()))
                    }
                    Phase::Starting(why) => Some((Level::Warn, why.as_str(), name.as_str())),
                };
                of_owner.all += 1;
                of_owner.good += u64::from(problem.is_none());
                of_owner.worst = of_owner.worst.into_iter().chain(problem).min();
            }
            Object::Node(_) | Object::Workload(_) => {}
        }
    }
    let workloads = known.objects.iter().filter_map(|(key, object)| match object {
        Object::Workload(workload) => Some((key, workload)),
        _ => None,
    });
    for (key, workload) in workloads {
        let own = pods.remove(&(key.namespace.as_str(), key.kind, key.name.as_str())).unwrap_or_default();
        let is_new = age(workload.created) < START_SECONDS;
        found
            .entry(&key.namespace)
            .or_default()
            .workloads
            .push(view(key.kind, &key.name, workload, &own, is_new));
    }
    // Pods of other controllers, or without one.
    for ((namespace, kind, name), own) in pods {
        let workload = Workload { wanted: own.all, ready: own.good, ..Workload::default() };
        if own.all > 0 {
            found.entry(namespace).or_default().workloads.push(view(kind, name, &workload, &own, false));
        }
    }
    let named = |(name, view): (&str, NamespaceView)| NamespaceView { name: name.to_owned(), ..view };
    found.into_iter().map(named).collect()
}

fn view(kind: &str, name: &str, workload: &Workload, pods: &Pods<'_>, is_new: bool) -> WorkloadView {
    let Workload { wanted, ready, problem, .. } = workload;
    let is_missing = ready < wanted;
    let worst = pods.worst.filter(|_| is_missing);
    let level = match worst {
        _ if !is_missing => Level::Good,
        // Clients notice it only without any pod.
        Some((Level::Bad, ..)) if *ready > 0 => Level::Warn,
        Some((level, ..)) => level,
        None if problem.is_some() => Level::Bad,
        None if is_new => Level::Busy,
        None => Level::Warn,
    };
    let why = worst.map(|(_, why, _)| why.to_owned()).or_else(|| problem.clone()).filter(|_| is_missing);
    WorkloadView {
        kind: kind.to_owned(),
        name: name.to_owned(),
        level,
        ready: *ready,
        wanted: *wanted,
        why: why.unwrap_or_default(),
        pod: worst.map(|(_, _, pod)| pod.to_owned()),
    }
}

const WARN_DAYS: i64 = 30;

/// One line for all certificates with the same name, the first to expire at the top.
fn certificates(machines: &[Machine], time: Timestamp) -> Vec<CertificateView> {
    let mut found: BTreeMap<(&str, bool), (Timestamp, usize)> = BTreeMap::new();
    for certificate in machines.iter().flat_map(|machine| &machine.certificates) {
        let Ok(expires) = certificate.expires.parse::<Timestamp>() else { continue };
        let (first, count) =
            found.entry((&certificate.name, certificate.renews_itself)).or_insert((expires, 0));
        *first = expires.min(*first);
        *count += 1;
    }
    let view = |((name, renews_itself), (expires, machines)): ((&str, bool), (Timestamp, usize))| {
        let days = expires.duration_since(time).as_hours() / 24;
        let level = match days {
            _ if expires < time => Level::Bad,
            ..WARN_DAYS if !renews_itself => Level::Warn,
            _ => Level::Good,
        };
        CertificateView {
            name: name.to_owned(),
            level,
            machines,
            days,
            expires: expires.to_string(),
            renews_itself,
        }
    };
    let mut views: Vec<CertificateView> = found.into_iter().map(view).collect();
    views.sort_by(|a, b| (a.level, a.days, &a.name).cmp(&(b.level, b.days, &b.name)));
    views
}

fn etcd(machine: &Machine, now: Instant) -> Option<EtcdView> {
    let etcd = machine.etcd.as_ref()?;
    let member = etcd.member.as_ref().filter(|_| !machine.is_silent(now));
    let (level, state) = match member {
        None => (Level::Bad, "no answer"),
        Some(member) if !member.has_leader => (Level::Bad, "no quorum"),
        Some(member) if member.is_learner => (Level::Busy, "joining"),
        Some(member) if !member.alarms.is_empty() => (Level::Warn, "alarm"),
        Some(member) if member.is_leader => (Level::Good, "leader"),
        Some(_) => (Level::Good, "member"),
    };
    Some(EtcdView {
        machine: machine.name.clone(),
        level,
        state,
        size_bytes: member.map(|member| member.size_bytes),
        quota_bytes: member.map(|member| member.quota_bytes),
        snapshot: etcd.snapshots.first().map(|snapshot| snapshot.name.clone()),
        snapshots: etcd.snapshots.len(),
        copied: etcd.copied.clone(),
    })
}

#[cfg(test)]
mod tests;
