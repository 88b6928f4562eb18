//! Removes the taint of `slipway out-of-service` when the machine has returned.

use kube::objects::{Metadata, Node};
use kube::{Api, ApiError};
use node_api::health::{OUT_OF_SERVICE_MARK, OUT_OF_SERVICE_TAINT};
use serde_json::json;

/// Leaves alone the taints that others have set.
pub(super) async fn clear(api: &mut Api, nodes: &[Metadata]) -> Result<(), ApiError> {
    for marked in nodes.iter().filter(|node| node.annotations.contains_key(OUT_OF_SERVICE_MARK)) {
        let path = format!("/api/v1/nodes/{}", marked.name);
        let Some(Node { metadata, mut spec, .. }) = api.find(&path).await?.filter(Node::is_ready) else {
            continue;
        };
        spec.taints.retain(|taint| taint["key"] != OUT_OF_SERVICE_TAINT);
        let metadata = json!({ "resourceVersion": metadata.resource_version, "annotations": { OUT_OF_SERVICE_MARK: null } });
        let outcome =
            api.merge(&path, &json!({ "metadata": metadata, "spec": { "taints": spec.taints } })).await;
        // After a conflict, the next poll tries again.
        if api.tolerate(outcome).await?.is_ok() {
            tracing::info!(node = marked.name, "in service again");
        }
    }
    Ok(())
}
