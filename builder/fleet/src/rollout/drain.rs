//! Moves the pods of a Node to others before its machine reboots, as `kubectl drain` does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use hyper::StatusCode;
use kube::objects::{self, List, Node, Workload};
use node_api::health;
use serde_json::json;
use tokio::time::sleep;

use crate::kubernetes::{Kubernetes, KubernetesError};

/// Set on Nodes that an upgrade has cordoned. Others stay as their operator left them.
const CORDONED: &str = "slipway-cordoned";
/// The taint of control planes that run no pods of users.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// For pods to stop, and for disruption budgets to allow it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// For a Node to become Ready after the reboot of its machine.
const READY_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long the last ready pod of several waits for another one.
const SIBLING_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_secs(2);
/// In the answer to evictions that can never succeed. Its status is 500, as for failures that pass.
const TWO_BUDGETS: &str = "more than one PodDisruptionBudget";

fn path(node: &str) -> String {
    format!("/api/v1/nodes/{node}")
}

/// Whether the Node runs pods that another Node can run.
pub fn is_useful(nodes: &[Node], node: &str) -> bool {
    let (own, others): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(|found| found.metadata.name == node);
    let takes_pods = |node: &Node| {
        node.is_ready()
            && !node.spec.unschedulable
            && node.spec.taints.iter().all(|taint| taint["key"] != CONTROL_PLANE)
    };
    own.into_iter().any(Node::is_ready) && others.into_iter().any(takes_pods)
}

/// Keeps new pods away from the Node, and evicts all but those of DaemonSets and static pods.
pub async fn drain(api: &Kubernetes, node: &str) -> Result<()> {
    let drained = drain_within(api, node, DRAIN_TIMEOUT, POLL).await;
    if drained.is_err() {
        uncordon(api, node).await?;
    }
    drained
}

async fn drain_within(api: &Kubernetes, node: &str, limit: Duration, poll: Duration) -> Result<()> {
    if !api.read::<Node>(&path(node)).await?.spec.unschedulable {
        let patch =
            json!({ "metadata": { "annotations": { CORDONED: "yes" } }, "spec": { "unschedulable": true } });
        api.merge(&path(node), &patch).await.context("cordoning the Node")?;
    }
    let list = async || pods_of(api, node).await;
    let (started, mut pods) = (Instant::now(), list().await?);
    // The replacement of a pod that tolerates the cordon may come back to this Node.
    let first: BTreeSet<String> = pods.iter().map(|pod| pod.uid.clone()).collect();
    while !pods.is_empty() {
        let (mut waiting, mut spare) = (Vec::new(), BTreeMap::new());
        for pod in pods {
            let why = match take_spare(api, &pod, &mut spare).await {
                Err(error) => Some(format!("{error:#}")),
                Ok(false) if started.elapsed() < SIBLING_TIMEOUT => {
                    Some("no other pod of its kind is ready".to_owned())
                }
                Ok(_) => evict(api, &pod).await?,
            };
            waiting.extend(why.map(|why| format!("{}: {why}", pod.name)));
        }
        if started.elapsed() > limit {
            let minutes = limit.as_secs() / 60;
            bail!("pods are still on the Node after {minutes} minutes:\n  {}", waiting.join("\n  "));
        }
        sleep(poll).await;
        pods = list().await?;
        pods.retain(|pod| first.contains(&pod.uid));
    }
    Ok(())
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Pod {
    /// With its namespace, as in paths of the API.
    name: String,
    uid: String,
    is_stopping: bool,
    /// The path of its ReplicaSet or StatefulSet, while the pod is ready.
    serves_for: Option<String>,
}

async fn pods_of(api: &Kubernetes, node: &str) -> Result<Vec<Pod>> {
    Ok(movable(&api.read(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")).await?))
}

/// The names of the pods that could run elsewhere.
pub(super) async fn movable_pods(api: &Kubernetes, node: &str) -> Result<Vec<String>> {
    Ok(pods_of(api, node).await?.into_iter().map(|pod| pod.name).collect())
}

/// Whether another pod serves when this one is evicted, or none is to be expected. Most workloads have no disruption budget.
async fn take_spare(api: &Kubernetes, pod: &Pod, spare: &mut BTreeMap<String, u64>) -> Result<bool> {
    let Some(owner) = pod.serves_for.as_ref().filter(|_| !pod.is_stopping) else { return Ok(true) };
    if !spare.contains_key(owner) {
        let Workload { spec, status, .. } = match api.get_once(owner).await {
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => return Ok(true),
            found => serde_json::from_value(found?).with_context(|| format!("reading {owner}"))?,
        };
        let has_several = spec.replicas.is_some_and(|replicas| replicas > 1);
        spare.insert(owner.clone(), if has_several { status.ready_replicas.saturating_sub(1) } else { 1 });
    }
    Ok(spare.get_mut(owner).is_some_and(|count| count.checked_sub(1).map(|left| *count = left).is_some()))
}

/// Returns why the pod still runs. Fails if it cannot be evicted.
async fn evict(api: &Kubernetes, pod: &Pod) -> Result<Option<String>> {
    let stopping = Some("it is still stopping".to_owned());
    if pod.is_stopping {
        return Ok(stopping);
    }
    let (namespace, name) = pod.name.split_once('/').unwrap_or_default();
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": { "namespace": namespace, "name": name },
    });
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
    // The next poll repeats it. Meanwhile, other pods can move, such as one that serves a webhook.
    Ok(match api.create_once(&path, &eviction).await {
        Ok(_) => stopping,
        Err(error) if error.has_status(StatusCode::NOT_FOUND) => None,
        Err(KubernetesError::Refused { message, .. }) if message.contains(TWO_BUDGETS) => {
            bail!("{}: {message} Delete all budgets but one", pod.name)
        }
        // Such as a disruption budget.
        Err(KubernetesError::Refused { message, .. }) => Some(message),
        Err(error) => Some(format!("{:#}", anyhow::Error::new(error))),
    })
}

/// The pods that run elsewhere when they are evicted.
fn movable(list: &List<objects::Pod>) -> Vec<Pod> {
    let pod = |objects::Pod { metadata, status, .. }: &objects::Pod| {
        let stays = metadata.owner_references.iter().any(|owner| owner.kind == "DaemonSet")
            || metadata.annotations.contains_key("kubernetes.io/config.mirror")
            || matches!(status.phase.as_str(), "Succeeded" | "Failed");
        let is_ready = health::check_ready(&status.conditions).is_ok();
        let mut owners = metadata.owner_references.iter().filter(|_| is_ready);
        let owner = owners.find(|owner| matches!(owner.kind.as_str(), "ReplicaSet" | "StatefulSet"));
        (!stays).then(|| Pod {
            serves_for: owner.map(|objects::Owner { kind, name, .. }| {
                format!("/apis/apps/v1/namespaces/{}/{}s/{name}", metadata.namespace, kind.to_lowercase())
            }),
            name: format!("{}/{}", metadata.namespace, metadata.name),
            uid: metadata.uid.clone(),
            is_stopping: metadata.deletion_timestamp.is_some(),
        })
    };
    list.items.iter().filter_map(pod).collect()
}

fn is_cordoned_by_upgrade(node: &Node) -> bool {
    node.metadata.annotations.contains_key(CORDONED)
}

/// The Nodes that an interrupted upgrade has left cordoned.
pub async fn left_cordoned(api: &Kubernetes) -> Result<Vec<String>> {
    Ok(api.nodes().await?.into_iter().filter(is_cordoned_by_upgrade).map(|node| node.metadata.name).collect())
}

/// Waits until the Node of an upgraded machine is Ready, and lets it have pods again.
pub async fn resume(api: &Kubernetes, node: &str) -> Result<()> {
    let started = Instant::now();
    while !api.read::<Node>(&path(node)).await?.is_ready() {
        if started.elapsed() > READY_TIMEOUT {
            bail!("its Node is not Ready after {} minutes", READY_TIMEOUT.as_secs() / 60);
        }
        sleep(POLL).await;
    }
    uncordon(api, node).await
}

/// Makes a Node schedulable, unless an operator has cordoned it.
async fn uncordon(api: &Kubernetes, node: &str) -> Result<()> {
    if is_cordoned_by_upgrade(&api.read(&path(node)).await?) {
        let patch =
            json!({ "metadata": { "annotations": { CORDONED: null } }, "spec": { "unschedulable": null } });
        api.merge(&path(node), &patch).await.context("uncordoning the Node")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use serde_json::Value;

    use super::*;
    use crate::kubernetes::fake::{self, Reply};

    fn pod(name: &str, more: Value) -> Value {
        let mut pod = json!({ "metadata": { "namespace": "shop", "name": name } });
        for (key, value) in more.as_object().unwrap() {
            pod["metadata"][key] = value.clone();
        }
        pod
    }

    #[tokio::test]
    async fn the_last_ready_pod_of_several_waits() {
        for (wanted, ready, expected) in
            [(2, 2, [true, false]), (2, 1, [false; 2]), (3, 3, [true; 2]), (1, 1, [true, false])]
        {
            let owner = json!({ "spec": { "replicas": wanted }, "status": { "readyReplicas": ready } });
            let api = fake::api(move |_| Reply::ok(owner.clone()));
            let pod = Pod {
                name: String::new(),
                uid: String::new(),
                is_stopping: false,
                serves_for: Some("/web".into()),
            };
            let mut spare = BTreeMap::new();
            assert_eq!(
                [take_spare(&api, &pod, &mut spare).await, take_spare(&api, &pod, &mut spare).await]
                    .map(Result::unwrap),
                expected
            );
        }
    }

    #[tokio::test]
    async fn a_pod_stays_while_its_replicas_are_unknown() {
        for (status, expected) in [(500, "etcd is slow"), (404, "still stopping")] {
            let mut web = pod("web", json!({ "ownerReferences": [{ "kind": "ReplicaSet", "name": "web" }] }));
            web["status"] = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            let api = fake::api(move |request| match request.line.contains("replicasets") {
                true => Reply::refused(status, "etcd is slow"),
                false => Reply::ok(json!({ "items": [web] })),
            });
            let error = drain_within(&api, "w1", Duration::ZERO, QUICK).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn pods_that_no_other_node_can_run_stay() {
        let list = json!({ "items": [
            pod("web", json!({ "ownerReferences": [{ "kind": "ReplicaSet" }] })),
            pod("old", json!({ "deletionTimestamp": "2026-12-01T00:00:00Z" })),
            pod("agent", json!({ "ownerReferences": [{ "kind": "DaemonSet" }] })),
            pod("static", json!({ "annotations": { "kubernetes.io/config.mirror": "x" } })),
            { "metadata": { "name": "job" }, "status": { "phase": "Succeeded" } },
        ]});
        let web =
            Pod { name: "shop/web".to_owned(), uid: String::new(), is_stopping: false, serves_for: None };
        let old =
            Pod { name: "shop/old".to_owned(), uid: String::new(), is_stopping: true, serves_for: None };
        assert_eq!(movable(&fake::of(&list)), [web, old]);
    }

    #[test]
    fn only_pods_that_run_and_have_another_place_are_moved() {
        let node = |name: &str, ready: &str, spec: Value| {
            let conditions = json!([{ "type": "Ready", "status": ready }]);
            json!({ "metadata": { "name": name }, "spec": spec, "status": { "conditions": conditions } })
        };
        let is_useful = |w1: &str, other| {
            let nodes = json!({ "items": [node("w1", w1, json!({ "unschedulable": true })), other] });
            is_useful(&fake::of::<List<Node>>(&nodes).items, "w1")
        };
        assert!(is_useful("True", node("w2", "True", json!({}))));
        assert!(!is_useful("Unknown", node("w2", "True", json!({}))));
        assert!(!is_useful("True", node("w2", "False", json!({}))));
        assert!(!is_useful("True", node("w2", "True", json!({ "unschedulable": true }))));
        assert!(!is_useful("True", node("cp1", "True", json!({ "taints": [{ "key": CONTROL_PLANE }] }))));
    }

    /// A Node with the pod `web`. Its budget refuses the first `refusals` evictions.
    fn node(spec: Value, mut refusals: usize) -> (Kubernetes, Arc<Mutex<Value>>) {
        let node = Arc::new(Mutex::new(json!({ "metadata": { "annotations": {} }, "spec": spec })));
        let (state, mut is_evicted) = (Arc::clone(&node), false);
        let api = fake::api(move |request| match request.line.as_str() {
            "GET /api/v1/nodes/w1" => Reply::ok(state.lock().unwrap().clone()),
            "PATCH /api/v1/nodes/w1" => {
                request.merge_into(&mut state.lock().unwrap());
                Reply::ok(json!({}))
            }
            "GET /api/v1/pods?fieldSelector=spec.nodeName%3Dw1" if is_evicted => {
                Reply::ok(json!({ "items": [] }))
            }
            "GET /api/v1/pods?fieldSelector=spec.nodeName%3Dw1" => {
                Reply::ok(json!({ "items": [pod("web", json!({}))] }))
            }
            "POST /api/v1/namespaces/shop/pods/web/eviction" if refusals > 0 => {
                refusals -= 1;
                Reply::refused(429, "The disruption budget web needs 1 healthy pods")
            }
            "POST /api/v1/namespaces/shop/pods/web/eviction" => {
                is_evicted = true;
                Reply::ok(json!({}))
            }
            line => Reply::refused(400, line),
        });
        (api, node)
    }

    const QUICK: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_node_is_drained_when_its_budget_allows_and_gets_pods_again_afterwards() {
        let (api, node) = node(json!({}), 2);
        drain_within(&api, "w1", DRAIN_TIMEOUT, QUICK).await.unwrap();
        assert!(node.lock().unwrap()["spec"]["unschedulable"] == true);
        uncordon(&api, "w1").await.unwrap();
        assert_eq!(*node.lock().unwrap(), json!({ "metadata": { "annotations": {} }, "spec": {} }));
    }

    #[tokio::test]
    async fn the_pod_and_budget_that_block_a_drain_are_named() {
        let (api, _) = node(json!({}), usize::MAX);
        let error = drain_within(&api, "w1", Duration::ZERO, QUICK).await.unwrap_err().to_string();
        assert!(error.contains("shop/web: The disruption budget web needs"), "{error}");
    }

    #[tokio::test]
    async fn a_pod_with_two_budgets_fails_the_drain_at_once_and_other_server_errors_do_not() {
        let mut replies = vec![
            Reply::refused(500, "This pod has more than one PodDisruptionBudget, which is not supported."),
            Reply::refused(500, "failed calling webhook"),
        ];
        let api = fake::api(move |request| match request.line.split(' ').next() {
            Some("POST") => replies.pop().unwrap(),
            _ => Reply::ok(json!({ "items": [pod("web", json!({}))] })),
        });
        let error = drain_within(&api, "w1", DRAIN_TIMEOUT, QUICK).await.unwrap_err().to_string();
        assert!(
            error.contains("shop/web: This pod has more than one") && error.contains("Delete"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn the_replacement_of_a_pod_that_tolerates_the_cordon_stays() {
        let mut evictions = 0;
        let api = fake::api(move |request| {
            evictions += u32::from(request.line.starts_with("POST"));
            Reply::ok(json!({ "items": [pod("anywhere", json!({ "uid": evictions.to_string() }))] }))
        });
        drain_within(&api, "w1", Duration::from_secs(20), QUICK).await.unwrap();
    }

    #[tokio::test]
    async fn a_node_that_an_operator_cordoned_stays_so() {
        let (api, node) = node(json!({ "unschedulable": true }), 0);
        drain_within(&api, "w1", DRAIN_TIMEOUT, QUICK).await.unwrap();
        uncordon(&api, "w1").await.unwrap();
        assert!(node.lock().unwrap()["spec"]["unschedulable"] == true);
    }
}
