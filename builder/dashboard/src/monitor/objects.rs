//! What the monitor keeps of Kubernetes' objects: a few bytes of each.

use std::collections::{BTreeMap, BTreeSet};

use fleet::pods::{self, Pod};
use jiff::Timestamp;
use kube::objects as api;
use node_api::reply::Alarm;
use serde::Deserialize as _;
use serde_json::Value;

/// Kinds and the paths of their lists.
pub const KINDS: [(&str, &str); 7] = [
    ("Node", "/api/v1/nodes"),
    ("Namespace", "/api/v1/namespaces"),
    ("Pod", "/api/v1/pods"),
    ("Deployment", "/apis/apps/v1/deployments"),
    ("StatefulSet", "/apis/apps/v1/statefulsets"),
    ("DaemonSet", "/apis/apps/v1/daemonsets"),
    ("Job", "/apis/batch/v1/jobs"),
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub namespace: String,
    pub kind: &'static str,
    pub name: String,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Object {
    Node(Node),
    Namespace { is_terminating: bool },
    Pod(Pod),
    Workload(Workload),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    pub alarms: Vec<Alarm>,
    pub is_ready: bool,
    pub is_cordoned: bool,
    pub kubelet: String,
}

/// What runs pods.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Workload {
    /// Pods.
    pub wanted: u64,
    /// Pods that run, or have done their work.
    pub ready: u64,
    /// Why pods are missing, if it is known.
    pub problem: Option<String>,
    pub created: Option<Timestamp>,
}

#[derive(Debug, Default)]
pub struct Objects(BTreeMap<Key, Object>);

impl Objects {
    /// Applies an event of a watch. A deleted object is `None`.
    pub fn set(&mut self, key: Key, object: Option<Object>) {
        match object {
            Some(object) => self.0.insert(key, object),
            None => self.0.remove(&key),
        };
    }

    /// Removes the objects of a kind that are not in `present`.
    pub fn retain(&mut self, kind: &'static str, present: &BTreeSet<Key>) {
        self.0.retain(|key, _| key.kind != kind || present.contains(key));
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Object)> {
        self.0.iter()
    }

    pub fn node(&self, name: &str) -> Option<&Node> {
        match self.0.get(&Key { namespace: String::new(), kind: "Node", name: name.to_owned() })? {
            Object::Node(node) => Some(node),
            _ => None,
        }
    }
}

pub fn parse(kind: &str, object: &Value) -> serde_json::Result<Object> {
    Ok(match kind {
        "Node" => {
            let node = api::Node::deserialize(object)?;
            let (alarms, is_ready, is_cordoned) = (node.alarms(), node.is_ready(), node.spec.unschedulable);
            Object::Node(Node {
                alarms,
                is_ready,
                is_cordoned,
                kubelet: node.status.node_info.kubelet_version,
            })
        }
        "Namespace" => Object::Namespace {
            is_terminating: api::Object::deserialize(object)?.metadata.deletion_timestamp.is_some(),
        },
        "Pod" => Object::Pod(pods::summarise(&api::Pod::deserialize(object)?)),
        kind => Object::Workload(workload(kind, &api::Workload::deserialize(object)?)),
    })
}

fn workload(kind: &str, api::Workload { metadata, spec, status }: &api::Workload) -> Workload {
    let condition = |name: &str, value: &str| {
        status.conditions.iter().find(|found| found.kind == name && found.status == value)?.message.clone()
    };
    let (wanted, ready, problem) = match kind {
        "DaemonSet" => (status.desired_number_scheduled, status.number_ready, None),
        "Job" => {
            let failure = condition("Failed", "True");
            let wanted = status.active + status.succeeded + u64::from(failure.is_some());
            (wanted, status.ready + status.succeeded, failure)
        }
        _ => {
            let failure = condition("ReplicaFailure", "True").or_else(|| condition("Progressing", "False"));
            (spec.replicas.unwrap_or(1), status.ready_replicas, failure)
        }
    };
    Workload { wanted, ready, problem, created: metadata.creation_timestamp }
}

#[cfg(test)]
impl Objects {
    pub fn apply(&mut self, kind: &'static str, object: &Value, is_deleted: bool) -> Key {
        let api::Object { metadata } = serde::Deserialize::deserialize(object).unwrap();
        let key = Key { namespace: metadata.namespace, kind, name: metadata.name };
        self.set(key.clone(), (!is_deleted).then(|| parse(kind, object).unwrap()));
        key
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn workloads_count_their_pods() {
        let of = |kind, object: Value| {
            let Workload { wanted, ready, problem, .. } =
                workload(kind, &serde::Deserialize::deserialize(&object).unwrap());
            (wanted, ready, problem.unwrap_or_default())
        };
        let failure = json!([{ "type": "ReplicaFailure", "status": "True", "message": "exceeded quota" }]);
        let deployment =
            json!({ "spec": { "replicas": 3 }, "status": { "readyReplicas": 1, "conditions": failure } });
        assert_eq!(of("Deployment", deployment), (3, 1, "exceeded quota".to_owned()));
        assert_eq!(of("StatefulSet", json!({})), (1, 0, String::new()));
        let daemons = json!({ "status": { "desiredNumberScheduled": 4, "numberReady": 4 } });
        assert_eq!(of("DaemonSet", daemons), (4, 4, String::new()));
        let failed = json!([{ "type": "Failed", "status": "True", "message": "too many retries" }]);
        assert_eq!(
            of("Job", json!({ "status": { "conditions": failed } })),
            (1, 0, "too many retries".to_owned())
        );
        assert_eq!(
            of("Job", json!({ "status": { "active": 2, "ready": 1, "succeeded": 3 } })),
            (5, 4, String::new())
        );
    }

    #[test]
    fn objects_that_were_deleted_during_an_outage_are_removed() {
        let node = |name: &str| json!({ "metadata": { "name": name } });
        let mut objects = Objects::default();
        let w1 = objects.apply("Node", &node("w1"), false);
        objects.apply("Node", &node("w2"), false);
        objects.apply("Namespace", &node("default"), false);
        objects.retain("Node", &BTreeSet::from([w1]));
        assert!(objects.node("w1").is_some() && objects.node("w2").is_none());
        assert_eq!(objects.iter().count(), 2);
        objects.apply("Node", &node("w1"), true);
        assert!(objects.node("w1").is_none());
    }
}
