//! Problems of a cluster, each with advice for the operator.

use std::time::Instant;

use node_api::reply::{Status, UpgradePhase};
use serde::Serialize;

use super::change::Current;
use super::objects::Node;
use super::overview::{Condition, Level, NamespaceView};
use super::state::{KubernetesState, Machine, State};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub level: Level,
    /// Machines or workloads with the same problem.
    pub subjects: Vec<String>,
    pub text: String,
    pub advice: Advice,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Advice {
    /// For the first subject.
    Command(String),
    Text(String),
}

/// How long the Kubernetes API may be away, for example while a single API server restarts.
const API_AWAY_SECONDS: u64 = 8;

/// Returns the worst first. `conditions` has the machines' order.
pub fn of(
    state: &State,
    conditions: &[Condition],
    change: Option<&Current>,
    namespaces: &[NamespaceView],
    now: Instant,
) -> Vec<Problem> {
    let mut found = Problems::default();
    machines(state, conditions, now, &mut found);
    if let Some(change) = change.filter(|change| change.is_interrupted) {
        let who = change.operator.as_deref().map_or_else(String::new, |operator| format!(" of {operator}"));
        let advice = Advice::Text("Run the same command again to continue.".to_owned());
        let machines =
            if change.machines.is_empty() { "the cluster".to_owned() } else { change.machines.join(", ") };
        found.add(Level::Warn, &machines, &format!("a change{who} was interrupted"), advice);
    }
    if let Some(known) = &state.kubernetes {
        kubernetes(known, now, &mut found);
    }
    for (namespace, workload) in namespaces.iter().flat_map(|n| n.workloads.iter().map(|w| (&n.name, w))) {
        if workload.level > Level::Warn {
            continue;
        }
        let (kind, name) = (workload.kind.to_lowercase(), &workload.name);
        let text = match workload.why.as_str() {
            "" => "pods are missing",
            why => why,
        };
        let object = match &workload.pod {
            Some(pod) => format!("pod {pod}"),
            None => format!("{kind} {name}"),
        };
        let command = format!("kubectl describe {object} --namespace {namespace}");
        found.add(workload.level, &format!("{namespace}/{name}"), text, Advice::Command(command));
    }
    found.0.sort_by_key(|problem| problem.level);
    found.0
}

fn machines(state: &State, conditions: &[Condition], now: Instant, found: &mut Problems) {
    for (machine, condition) in state.machines.iter().zip(conditions) {
        let name = machine.name.as_str();
        if condition.level == Level::Bad && machine.is_silent(now) {
            let advice = "Check power and network, then the machine's console.";
            found.add(Level::Bad, name, "no answer", Advice::Text(advice.to_owned()));
            continue;
        }
        // What a machine lacks while it boots or changes is no problem.
        if condition.level != Level::Busy
            && let Some(status) = machine.status.as_ref().filter(|_| !machine.is_silent(now))
        {
            let node = state.kubernetes.as_ref().and_then(|known| known.objects.node(name));
            answering(machine, status, node, found);
        }
    }
}

fn answering(machine: &Machine, status: &Status, node: Option<&Node>, found: &mut Problems) {
    let name = machine.name.as_str();
    let explain = |service: &str| Advice::Command(format!("slipway explain {service} --node {name}"));
    for alarm in &status.alarms {
        let is_grave = status.degraded_by.contains(&alarm.service);
        let level = if is_grave { Level::Bad } else { Level::Warn };
        found.add(level, name, &format!("{}: {}", alarm.service, alarm.text), explain(&alarm.service));
    }
    let has_alarm = |service: &String| status.alarms.iter().any(|alarm| alarm.service == *service);
    for service in status.waiting_for.iter().filter(|service| !has_alarm(service)) {
        found.add(Level::Warn, name, &format!("{service} is not ready"), explain(service));
    }
    if let Some(upgrade) = machine.upgrade.as_ref().filter(|upgrade| upgrade.phase == UpgradePhase::Failed) {
        let to = upgrade.update.as_ref().map_or_else(String::new, |update| format!(" to {}", update.version));
        let why = upgrade.reason.as_deref().unwrap_or("the new system was not healthy");
        let advice = "It runs the system from before. Fix the cause, and upgrade again.";
        found.add(
            Level::Warn,
            name,
            &format!("the upgrade{to} failed: {why}"),
            Advice::Text(advice.to_owned()),
        );
    }
    for alarm in node.iter().flat_map(|node| &node.alarms) {
        let advice = Advice::Command(format!("kubectl describe node {name}"));
        found.add(Level::Warn, name, &alarm.text, advice);
    }
}

fn kubernetes(known: &KubernetesState, now: Instant, found: &mut Problems) {
    if now.duration_since(known.answered).as_secs() >= API_AWAY_SECONDS {
        let why = known.error.as_deref().unwrap_or("no answer");
        let advice = Advice::Command("slipway status".to_owned());
        found.add(Level::Bad, "Kubernetes API", why, advice);
        return;
    }
    for (kind, why) in &known.unreadable {
        let advice = Advice::Text("The dashboard shows no changes of them.".to_owned());
        found.add(Level::Warn, &format!("{kind} objects"), why, advice);
    }
}

#[derive(Default)]
struct Problems(Vec<Problem>);

impl Problems {
    /// Machines with the same problem share an entry.
    fn add(&mut self, level: Level, subject: &str, text: &str, advice: Advice) {
        match self.0.iter_mut().find(|problem| problem.level == level && problem.text == text) {
            Some(problem) => problem.subjects.push(subject.to_owned()),
            None => self.0.push(Problem {
                level,
                subjects: vec![subject.to_owned()],
                text: text.to_owned(),
                advice,
            }),
        }
    }
}
