//! Why the cluster's DNS does not answer, from the state of CoreDNS's Deployment and pods. Pure.

use serde::Deserialize;

use super::replies::{List, Metadata};

pub(super) const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";
pub(super) const PODS: &str = "/api/v1/namespaces/kube-system/pods?labelSelector=k8s-app%3Dkube-dns&limit=10";

#[derive(Deserialize)]
pub(super) struct Deployment {
    spec: Replicas,
    status: Replicas,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Replicas {
    replicas: u32,
    available_replicas: u32,
}

#[derive(Deserialize)]
pub(super) struct Pod {
    metadata: Metadata,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodSpec {
    node_name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    reason: Option<String>,
    conditions: Vec<Cause>,
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatus {
    state: ContainerState,
    last_state: ContainerState,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContainerState {
    waiting: Cause,
    terminated: Cause,
}

#[derive(Default, Deserialize)]
struct Cause {
    reason: Option<String>,
    message: Option<String>,
}

/// Whether no pod answers, although there should be some.
pub(super) fn is_down(deployment: &Deployment) -> bool {
    deployment.spec.replicas > 0 && deployment.status.available_replicas == 0
}

/// Returns the state of each pod.
pub(super) fn reasons(pods: &List<Pod>) -> String {
    let states: Vec<String> = pods.items.iter().map(state).collect();
    if states.is_empty() { "CoreDNS has no pods".to_owned() } else { states.join("; ") }
}

fn state(Pod { metadata: Metadata { name, .. }, spec, status }: &Pod) -> String {
    let Some(node) = &spec.node_name else {
        let why = status.conditions.first().and_then(|condition| condition.message.as_deref());
        return format!("{name} has no node: {}", why.unwrap_or("not scheduled yet"));
    };
    let none = ContainerStatus::default();
    let ContainerStatus { state, last_state } = status.container_statuses.first().unwrap_or(&none);
    let reason =
        state.waiting.reason.as_ref().or(state.terminated.reason.as_ref()).or(status.reason.as_ref());
    let reason = reason.map_or("not ready", String::as_str);
    // The last line of the log has the error.
    let message = last_state.terminated.message.as_ref().or(state.waiting.message.as_ref());
    let error = message.and_then(|text| text.trim().lines().next_back());
    format!("{name} on {node}: {reason}{}", error.map(|text| format!(": {text}")).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn dns_is_down_without_a_ready_server() {
        let deployment =
            |wanted, status| from_value(json!({ "spec": { "replicas": wanted }, "status": status })).unwrap();
        assert!(is_down(&deployment(2, json!({}))));
        assert!(!is_down(&deployment(2, json!({ "availableReplicas": 1 }))));
        assert!(!is_down(&deployment(0, json!({}))), "an operator has turned it off");
    }

    #[test]
    fn reasons_name_the_pod_its_node_and_the_error() {
        let crashing = json!({
            "metadata": { "name": "coredns-a" },
            "spec": { "nodeName": "w1" },
            "status": { "containerStatuses": [{
                "state": { "waiting": { "reason": "CrashLoopBackOff", "message": "back-off 10s" } },
                "lastState": { "terminated": { "message": "[INFO] start\nLoop (127.0.0.1:1 -> :53) detected\n" } },
            }] },
        });
        let pending = json!({
            "metadata": { "name": "coredns-b" },
            "spec": {},
            "status": { "conditions": [{ "type": "PodScheduled", "message": "0/1 nodes are available" }] },
        });
        assert_eq!(
            reasons(&from_value(json!({ "items": [crashing, pending] })).unwrap()),
            "coredns-a on w1: CrashLoopBackOff: Loop (127.0.0.1:1 -> :53) detected; \
             coredns-b has no node: 0/1 nodes are available"
        );
        assert_eq!(reasons(&from_value(json!({ "items": [] })).unwrap()), "CoreDNS has no pods");
    }
}
