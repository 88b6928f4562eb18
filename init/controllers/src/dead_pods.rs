//! Deletes the pods of Deployments that the shutdown of their node has ended. Kubernetes would keep 12,500 of them.

use kube::objects::Pod;
use kube::{Api, ApiError};

/// Only pods of Deployments have the label. Other controllers delete their dead pods, or need them.
const ENDED: &str = "/api/v1/pods?labelSelector=pod-template-hash&fieldSelector=status.phase%21%3DRunning,status.phase%21%3DPending";

/// An evicted pod stays, because it tells the operator what its node lacked.
fn has_ended_by_shutdown(pod: &Pod) -> bool {
    let mut messages = pod.status.conditions.iter().filter_map(|condition| condition.message.as_deref());
    pod.metadata.controller() == Some("ReplicaSet")
        && (pod.status.reason == "NodeShutdown" || messages.any(|text| text.contains("node shutdown")))
}

pub(super) async fn delete(api: &mut Api) -> Result<(), ApiError> {
    for Pod { metadata, .. } in api.list::<Pod>(ENDED).await?.into_iter().filter(has_ended_by_shutdown) {
        let path = format!("/api/v1/namespaces/{}/pods/{}", metadata.namespace, metadata.name);
        let outcome = api.delete_exactly(&path, &metadata.uid).await;
        if api.tolerate(outcome).await?.is_ok() {
            tracing::info!(path, "dead pod deleted");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_pods_that_a_shutdown_has_ended_or_refused_are_deleted() {
        let is_dead = |status: Value| {
            let metadata = json!({ "ownerReferences": [{ "kind": "ReplicaSet", "controller": true }] });
            has_ended_by_shutdown(
                &serde_json::from_value(json!({ "metadata": metadata, "status": status })).unwrap(),
            )
        };
        let target = |message| json!({ "conditions": [{ "type": "DisruptionTarget", "status": "True", "message": message }] });
        assert!(is_dead(target("Pod was terminated in response to imminent node shutdown.")));
        assert!(is_dead(json!({ "reason": "NodeShutdown" })));
        assert!(!is_dead(target("The node was low on resource: memory.")));
    }
}
