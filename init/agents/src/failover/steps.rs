//! What happens to the work of a lost node. Each step can be repeated, also by several control planes at once.

use std::time::Duration;

use hyper::StatusCode;
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::verdict::{Lease, Suspect};
use crate::cluster::client::{Api, ApiError};
use crate::cluster::replies::{Metadata, Status};

const LEADERS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The API server adds this toleration to pods that have none.
const DEFAULT_SECONDS: i64 = 300;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Spec {
    tolerations: Vec<Toleration>,
    volumes: Vec<Volume>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Toleration {
    key: String,
    effect: String,
    toleration_seconds: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Volume {
    persistent_volume_claim: Option<IgnoredAny>,
    nfs: Option<IgnoredAny>,
    iscsi: Option<IgnoredAny>,
    csi: Option<IgnoredAny>,
}

impl Object {
    fn pod_path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods/{}", self.metadata.namespace, self.metadata.name)
    }

    /// Whether a second copy does no harm, in case the node only lacks its network.
    fn may_run_twice(&self) -> bool {
        let is_shared = |Volume { persistent_volume_claim, nfs, iscsi, csi }: &Volume| {
            [persistent_volume_claim, nfs, iscsi, csi].into_iter().any(Option::is_some)
        };
        let applies = |it: &&Toleration| {
            matches!(it.key.as_str(), "" | UNREACHABLE) && matches!(it.effect.as_str(), "" | "NoExecute")
        };
        let is_default = |it: &Toleration| it.toleration_seconds == Some(DEFAULT_SECONDS);
        self.metadata.controller() == Some("ReplicaSet")
            && self.metadata.deletion_timestamp.is_none()
            && !self.spec.volumes.iter().any(is_shared)
            && self.spec.tolerations.iter().filter(applies).all(is_default)
    }
}

/// Lets other control planes lead, and takes the node's pods out of their Services.
pub(super) async fn take_out(api: &mut Api, lost: &Suspect) -> Result<(), ApiError> {
    for leader in LEADERS {
        release(api, lost, &format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{leader}"))
            .await?;
    }
    let path = format!("/api/v1/nodes/{}", lost.name);
    let node: Object = api.get(&path).await?;
    if node.status.is_ready() {
        let ready = json!({
            "status": "Unknown",
            "reason": "NodeStatusUnknown",
            "message": "The machine answers no control plane.",
        });
        set_ready(api, &path, &node, ready).await?;
    }
    // The controller manager does this only after a verdict of its own.
    let ready = pods(api, lost).await?.into_iter().filter(|pod| pod.status.is_ready());
    let unready = async |api: &mut Api, pod: &Object| {
        set_ready(api, &pod.pod_path(), pod, json!({ "status": "False" })).await
    };
    change_each(api, &ready.collect::<Vec<_>>(), unready).await
}

/// Deletes pods, so that their Deployments replace them. Returns their number.
pub(super) async fn evict(api: &mut Api, lost: &Suspect) -> Result<usize, ApiError> {
    let mut pods = pods(api, lost).await?;
    pods.retain(Object::may_run_twice);
    let delete =
        async |api: &mut Api, pod: &Object| api.delete_exactly(&pod.pod_path(), &pod.metadata.uid).await;
    change_each(api, &pods, delete).await.map(|()| pods.len())
}

/// A webhook that refuses one pod must not hold back the others. Returns the first refusal.
async fn change_each(
    api: &mut Api,
    pods: &[Object],
    change: impl AsyncFn(&mut Api, &Object) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut all = Ok(());
    for pod in pods {
        let outcome = change(api, pod).await;
        all = all.and(api.tolerate(outcome).await?);
    }
    all
}

async fn release(api: &mut Api, lost: &Suspect, path: &str) -> Result<(), ApiError> {
    let Some(lease) = api.find::<Lease>(path).await? else { return Ok(()) };
    let holder = lease.spec.holder_identity.as_deref().and_then(|holder| holder.split_once('_'));
    if holder.is_none_or(|(machine, _)| machine != lost.name.as_str())
        || lease.is_renewed_during(lost.silence.min(Duration::from_secs(4)), Timestamp::now())
    {
        return Ok(());
    }
    let metadata = json!({ "resourceVersion": lease.metadata.resource_version });
    unless_changed(api.merge(path, &json!({ "metadata": metadata, "spec": { "holderIdentity": "" } })).await)
}

async fn pods(api: &mut Api, lost: &Suspect) -> Result<Vec<Object>, ApiError> {
    api.list(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", lost.name)).await
}

async fn set_ready(api: &mut Api, path: &str, object: &Object, mut ready: Value) -> Result<(), ApiError> {
    ready["type"] = "Ready".into();
    ready["lastTransitionTime"] = format!("{:.0}", Timestamp::now()).into();
    let patch = json!({ "metadata": { "uid": object.metadata.uid }, "status": { "conditions": [ready] } });
    unless_changed(api.merge_lists(&format!("{path}/status"), &patch).await)
}

/// Another control plane was faster, or the object is gone.
fn unless_changed(outcome: Result<(), ApiError>) -> Result<(), ApiError> {
    match outcome {
        Err(ApiError::Refused { status: StatusCode::CONFLICT | StatusCode::NOT_FOUND, .. }) => Ok(()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pods_of_deployments_without_shared_data_or_own_tolerations_move_early() {
        let moves = |kind: &str, spec: Value| {
            let metadata = json!({ "ownerReferences": [{ "kind": kind, "controller": true }] });
            serde_json::from_value::<Object>(json!({ "metadata": metadata, "spec": spec }))
                .unwrap()
                .may_run_twice()
        };
        let waits =
            |seconds| json!({ "key": UNREACHABLE, "effect": "NoExecute", "tolerationSeconds": seconds });
        let usual = json!({ "tolerations": [waits(300), { "key": "gpu" }], "volumes": [{ "emptyDir": {} }] });
        assert!(moves("ReplicaSet", usual.clone()));
        for kind in ["StatefulSet", "DaemonSet", "Job"] {
            assert!(!moves(kind, usual.clone()), "{kind}");
        }
        for spec in [
            json!({ "tolerations": [waits(3600)] }),
            json!({ "tolerations": [{ "operator": "Exists" }] }),
            json!({ "volumes": [{ "persistentVolumeClaim": { "claimName": "data" } }] }),
        ] {
            assert!(!moves("ReplicaSet", spec.clone()), "{spec}");
        }
    }
}
