//! What the monitor keeps of Kubernetes' objects: a few bytes of each.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use node_api::reply::Alarm;
use serde_json::Value;

use super::pods::{self, Pod};
use crate::kubernetes::node;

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
    /// Applies an event of a watch, and returns the object's key.
    pub fn apply(&mut self, kind: &'static str, object: &Value, is_deleted: bool) -> Key {
        let text = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
        let key = Key { namespace: text("namespace"), kind, name: text("name") };
        if is_deleted {
            self.0.remove(&key);
        } else {
            self.0.insert(key.clone(), parse(kind, object));
        }
        key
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

fn parse(kind: &str, object: &Value) -> Object {
    match kind {
        "Node" => Object::Node(Node {
            alarms: node::alarms(object),
            is_ready: node::is_ready(object),
            is_cordoned: object["spec"]["unschedulable"] == true,
            kubelet: object["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default().to_owned(),
        }),
        "Namespace" => Object::Namespace { is_terminating: object["status"]["phase"] == "Terminating" },
        "Pod" => Object::Pod(pods::parse(object)),
        kind => Object::Workload(workload(kind, object)),
    }
}

fn workload(kind: &str, object: &Value) -> Workload {
    let status = &object["status"];
    let count = |name: &str| status[name].as_u64().unwrap_or(0);
    let replicas = || object["spec"]["replicas"].as_u64().unwrap_or(1);
    let condition = |name: &str, value: &str| {
        let conditions = status["conditions"].as_array()?;
        let found = conditions.iter().find(|found| found["type"] == name && found["status"] == value)?;
        found["message"].as_str().map(str::to_owned)
    };
    let (wanted, ready, problem) = match kind {
        "DaemonSet" => (count("desiredNumberScheduled"), count("numberReady"), None),
        "Job" => {
            let failure = condition("Failed", "True");
            let wanted = count("active") + count("succeeded") + u64::from(failure.is_some());
            (wanted, count("ready") + count("succeeded"), failure)
        }
        _ => {
            let failure = condition("ReplicaFailure", "True").or_else(|| condition("Progressing", "False"));
            (replicas(), count("readyReplicas"), failure)
        }
    };
    Workload { wanted, ready, problem, created: created(object) }
}

pub fn created(object: &Value) -> Option<Timestamp> {
    object["metadata"]["creationTimestamp"].as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn workloads_count_their_pods() {
        let of = |kind, object: Value| {
            let Workload { wanted, ready, problem, .. } = workload(kind, &object);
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
