//! Why the cluster's DNS does not answer, from the state of CoreDNS's Deployment and pods. Pure.

use kube::objects::{ContainerStatus, List, Metadata, Pod, Workload};

pub(super) const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";
pub(super) const PODS: &str = "/api/v1/namespaces/kube-system/pods?labelSelector=k8s-app%3Dkube-dns&limit=10";

/// Whether no pod answers, although there should be some.
pub(super) fn is_down(deployment: &Workload) -> bool {
    deployment.spec.replicas > Some(0) && deployment.status.available_replicas == 0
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
    let ContainerStatus { state, last_state, .. } = status.container_statuses.first().unwrap_or(&none);
    let reasons = state.waiting.iter().chain(&state.terminated).map(|it| &it.reason).chain([&status.reason]);
    let reason = reasons.map(String::as_str).find(|reason| !reason.is_empty()).unwrap_or("not ready");
    // The last line of the log has the error.
    let error = last_state
        .terminated
        .iter()
        .chain(&state.waiting)
        .find_map(|it| it.message.trim().lines().next_back());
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
            "status": { "conditions": [{ "type": "PodScheduled", "status": "False", "message": "0/1 nodes are available" }] },
        });
        assert_eq!(
            reasons(&from_value(json!({ "items": [crashing, pending] })).unwrap()),
            "coredns-a on w1: CrashLoopBackOff: Loop (127.0.0.1:1 -> :53) detected; \
             coredns-b has no node: 0/1 nodes are available"
        );
        assert_eq!(reasons(&from_value(json!({ "items": [] })).unwrap()), "CoreDNS has no pods");
    }
}
