//! Why a pod does not run.

use jiff::Timestamp;
use serde_json::Value;

use super::objects::created;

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

pub fn parse(pod: &Value) -> Pod {
    let node = pod["spec"]["nodeName"].as_str().map(str::to_owned);
    Pod { owner: owner(pod), node, phase: phase(pod), created: created(pod) }
}

fn owner(pod: &Value) -> Option<(String, String)> {
    let owners = pod["metadata"]["ownerReferences"].as_array()?;
    let owner = owners.iter().find(|owner| owner["controller"] == true)?;
    let (kind, name) = (owner["kind"].as_str()?, owner["name"].as_str()?);
    // A ReplicaSet of a Deployment has the Deployment's name and a hash.
    let hash = pod["metadata"]["labels"]["pod-template-hash"].as_str();
    let deployment = hash.and_then(|hash| name.strip_suffix(hash)?.strip_suffix('-'));
    match (kind, deployment) {
        ("Node", _) => None,
        ("ReplicaSet", Some(deployment)) => Some(("Deployment".to_owned(), deployment.to_owned())),
        _ => Some((kind.to_owned(), name.to_owned())),
    }
}

fn phase(pod: &Value) -> Phase {
    let status = &pod["status"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let condition = |name: &str| {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.find(|found| found["type"] == name && found["status"] != "True")
    };
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        return Phase::Terminating;
    }
    match status["phase"].as_str() {
        Some("Succeeded") => return Phase::Done,
        Some("Failed") if status["containerStatuses"].is_null() || !status["reason"].is_null() => {
            return Phase::Failing(join(&text(&status["reason"]), &text(&status["message"])));
        }
        _ => {}
    }
    if let Some(unscheduled) = condition("PodScheduled") {
        return Phase::Starting(join("not scheduled", &text(&unscheduled["message"])));
    }
    let containers = ["initContainerStatuses", "containerStatuses"];
    let containers = containers.into_iter().filter_map(|list| status[list].as_array()).flatten();
    // Init containers run one after another, so the first reason is the cause.
    if let Some(phase) = containers.filter_map(container).next() {
        return phase;
    }
    match condition("Ready") {
        // Only the kubelet adds this condition.
        None if status["phase"] == "Pending" => Phase::Starting("its kubelet has not started it".to_owned()),
        None => Phase::Running,
        Some(condition) => Phase::Starting(join("not ready", &text(&condition["message"]))),
    }
}

/// None if the container has no problem.
fn container(status: &Value) -> Option<Phase> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (name, state) = (text(&status["name"]), &status["state"]);
    if let Some(waiting) = state["waiting"].as_object() {
        let (reason, message) = (waiting.get("reason"), waiting.get("message"));
        let [reason, message] = [reason, message].map(|value| value.map(text).unwrap_or_default());
        if matches!(reason.as_str(), "" | "ContainerCreating" | "PodInitializing") {
            return Some(Phase::Starting(join("starting", &message)));
        }
        let last = end(&status["lastState"]["terminated"]);
        let why = last.map_or(message, |end| format!("{name}: {end}"));
        return Some(Phase::Failing(join(&reason, &why)));
    }
    if let Some(end) = end(&state["terminated"]) {
        return Some(Phase::Failing(format!("{name}: {end}")));
    }
    let is_running = !state["running"].is_null();
    (is_running && status["ready"] == false && status["started"] != false)
        .then(|| Phase::Starting(format!("{name} is not ready: its readiness probe fails")))
}

/// How a container has failed.
fn end(terminated: &Value) -> Option<String> {
    let code = terminated["exitCode"].as_i64().filter(|code| *code != 0)?;
    Some(match terminated["reason"].as_str() {
        None | Some("Error") => format!("exit status {code}"),
        Some(reason) => format!("{reason} (exit status {code})"),
    })
}

fn join(what: &str, message: &str) -> String {
    if message.is_empty() { what.to_owned() } else { format!("{what}: {message}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn phase_of(status: &Value) -> Phase {
        phase(&json!({ "metadata": {}, "status": status }))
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
        assert_eq!(phase(&deleted), Phase::Terminating);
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
            json!({ "metadata": {
            "labels": { "pod-template-hash": "7b84f5c7fd" },
            "ownerReferences": [{ "kind": kind, "name": name, "controller": true }],
        } })
        };
        let owned = |kind: &str, name: &str| Some((kind.to_owned(), name.to_owned()));
        assert_eq!(owner(&pod("ReplicaSet", "web-7b84f5c7fd")), owned("Deployment", "web"));
        assert_eq!(owner(&pod("ReplicaSet", "web")), owned("ReplicaSet", "web"));
        assert_eq!(owner(&pod("Node", "cp1")), None);
        assert_eq!(owner(&json!({})), None);
    }
}
