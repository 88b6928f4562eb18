//! Why a pod does not run.

use jiff::Timestamp;
use kube::objects::{self as api, ContainerState, ContainerStatus, Metadata, StateDetails};

#[derive(Debug, Clone, PartialEq)]
pub struct Pod {
    /// Kind and name of what runs the pod. None if that is nothing, or a Node.
    pub owner: Option<(String, String)>,
    pub node: Option<String>,
    pub phase: Phase,
    pub created: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    Running,
    Done,
    /// Has no problem yet. The text says what the pod waits for.
    Starting(String),
    Terminating,
    Failing(String),
}

pub fn summarise(pod: &api::Pod) -> Pod {
    let (node, created) = (pod.spec.node_name.clone(), pod.metadata.creation_timestamp);
    Pod { owner: owner(&pod.metadata), node, phase: phase(pod), created }
}

fn owner(pod: &Metadata) -> Option<(String, String)> {
    let api::Owner { kind, name, .. } = pod.owner_references.iter().find(|owner| owner.controller)?;
    // A ReplicaSet of a Deployment has the Deployment's name and a hash.
    let hash = pod.labels.get("pod-template-hash");
    let deployment = hash.and_then(|hash| name.strip_suffix(hash)?.strip_suffix('-'));
    match (kind.as_str(), deployment) {
        ("Node", _) => None,
        ("ReplicaSet", Some(deployment)) => Some(("Deployment".to_owned(), deployment.to_owned())),
        _ => Some((kind.clone(), name.clone())),
    }
}

fn phase(api::Pod { metadata, status, .. }: &api::Pod) -> Phase {
    let unmet = |name: &str| {
        let found = status.conditions.iter().find(|found| found.kind == name && found.status != "True")?;
        Some(found.message.as_deref().unwrap_or_default())
    };
    if metadata.deletion_timestamp.is_some() {
        return Phase::Terminating;
    }
    match status.phase.as_str() {
        "Succeeded" => return Phase::Done,
        "Failed" if status.container_statuses.is_empty() || !status.reason.is_empty() => {
            return Phase::Failing(join(&status.reason, &status.message));
        }
        _ => {}
    }
    if let Some(message) = unmet("PodScheduled") {
        return Phase::Starting(join("not scheduled", message));
    }
    // Init containers run one after another, so the first reason is the cause.
    if let Some(phase) =
        status.init_container_statuses.iter().chain(&status.container_statuses).find_map(container)
    {
        return phase;
    }
    match unmet("Ready") {
        // Only the kubelet adds this condition.
        None if status.phase == "Pending" => Phase::Starting("its kubelet has not started it".to_owned()),
        None => Phase::Running,
        Some(message) => Phase::Starting(join("not ready", message)),
    }
}

/// None if the container has no problem.
fn container(ContainerStatus { name, ready, started, state, last_state }: &ContainerStatus) -> Option<Phase> {
    if let Some(StateDetails { reason, message, .. }) = &state.waiting {
        if matches!(reason.as_str(), "" | "ContainerCreating" | "PodInitializing") {
            return Some(Phase::Starting(join("starting", message)));
        }
        let why = end(last_state).map_or_else(|| message.clone(), |end| format!("{name}: {end}"));
        return Some(Phase::Failing(join(reason, &why)));
    }
    if let Some(end) = end(state) {
        return Some(Phase::Failing(format!("{name}: {end}")));
    }
    (state.running.is_some() && !ready && *started != Some(false))
        .then(|| Phase::Starting(format!("{name} is not ready: its readiness probe fails")))
}

/// How a container has failed.
fn end(state: &ContainerState) -> Option<String> {
    let StateDetails { reason, exit_code, .. } =
        state.terminated.as_ref().filter(|end| end.exit_code != 0)?;
    Some(match reason.as_str() {
        "" | "Error" => format!("exit status {exit_code}"),
        reason => format!("{reason} (exit status {exit_code})"),
    })
}

fn join(what: &str, message: &str) -> String {
    if message.is_empty() { what.to_owned() } else { format!("{what}: {message}") }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::kubernetes::fake;

    fn phase_of(status: &Value) -> Phase {
        phase(&fake::of(&json!({ "status": status })))
    }

    fn containers(first: &Value) -> Value {
        let waiting =
            json!({ "name": "app", "ready": false, "state": { "waiting": { "reason": "PodInitializing" } } });
        json!({ "phase": "Pending", "initContainerStatuses": [first], "containerStatuses": [waiting] })
    }

    #[test]
    fn a_failing_container_has_its_reason_and_last_exit() {
        let crashed = json!({
            "name": "app", "ready": false,
            "state": { "waiting": { "reason": "CrashLoopBackOff", "message": "back-off 5m0s" } },
            "lastState": { "terminated": { "exitCode": 137, "reason": "OOMKilled" } },
        });
        let expected = "CrashLoopBackOff: app: OOMKilled (exit status 137)";
        assert_eq!(phase_of(&containers(&crashed)), Phase::Failing(expected.to_owned()));
        let pulling =
            json!({ "state": { "waiting": { "reason": "ErrImagePull", "message": "no such image" } } });
        assert_eq!(phase_of(&containers(&pulling)), Phase::Failing("ErrImagePull: no such image".to_owned()));
    }

    #[test]
    fn a_pod_that_starts_or_ends_is_no_failure() {
        let done = json!({ "name": "setup", "ready": true, "state": { "terminated": { "exitCode": 0 } } });
        assert_eq!(phase_of(&containers(&done)), Phase::Starting("starting".to_owned()));
        let unscheduled =
            json!([{ "type": "PodScheduled", "status": "False", "message": "0/4 nodes are available" }]);
        let expected = "not scheduled: 0/4 nodes are available";
        assert_eq!(phase_of(&json!({ "conditions": unscheduled })), Phase::Starting(expected.to_owned()));
        assert_eq!(phase_of(&json!({ "phase": "Succeeded" })), Phase::Done);
        let deleted = json!({ "metadata": { "deletionTimestamp": "2026-11-21T12:00:00Z" } });
        assert_eq!(phase(&fake::of(&deleted)), Phase::Terminating);
    }

    #[test]
    fn a_running_pod_on_a_lost_node_is_not_ready() {
        let running = json!([{ "name": "app", "ready": true, "started": true, "state": { "running": {} } }]);
        let status = |ready: &str| json!({ "phase": "Running", "containerStatuses": running, "conditions": [{ "type": "Ready", "status": ready }] });
        assert_eq!(phase_of(&status("True")), Phase::Running);
        assert_eq!(phase_of(&status("False")), Phase::Starting("not ready".to_owned()));
    }

    #[test]
    fn a_pod_that_its_kubelet_has_not_seen_does_not_run() {
        let status =
            json!({ "phase": "Pending", "conditions": [{ "type": "PodScheduled", "status": "True" }] });
        assert_eq!(phase_of(&status), Phase::Starting("its kubelet has not started it".to_owned()));
    }

    #[test]
    fn evicted_pods_have_the_reason() {
        let evicted =
            json!({ "phase": "Failed", "reason": "Evicted", "message": "the node was low on memory" });
        assert_eq!(phase_of(&evicted), Phase::Failing("Evicted: the node was low on memory".to_owned()));
    }

    #[test]
    fn the_owner_of_a_replica_set_is_its_deployment() {
        let pod = |kind: &str, name: &str| {
            fake::of(&json!({
                "labels": { "pod-template-hash": "7b84f5c7fd" },
                "ownerReferences": [{ "kind": kind, "name": name, "controller": true }],
            }))
        };
        let owned = |kind: &str, name: &str| Some((kind.to_owned(), name.to_owned()));
        assert_eq!(owner(&pod("ReplicaSet", "web-7b84f5c7fd")), owned("Deployment", "web"));
        assert_eq!(owner(&pod("ReplicaSet", "web")), owned("ReplicaSet", "web"));
        assert_eq!(owner(&pod("Node", "cp1")), None);
        assert_eq!(owner(&Metadata::default()), None);
    }
}
