//! Keeps labels and taints of Nodes as in the machine config, and finds the Nodes of removed machines. Pure.
//!
//! The kubelet applies them only when it registers, and has no permission to set role labels. Annotations record which
//! labels and taints came from which config, so that those of users are kept, and a control plane with an older config
//! changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use kube::objects::{Metadata, Node};
use machine_config::machine::{Cluster, Machine};
use machine_config::node_label::Taint;
use machine_config::{MachineName, Part};
use runtime::machine::taint_object;
use serde_json::{Map, Value, json};

const SERIAL: &str = "slipway-config-serial";
/// The keys of the labels from the config, with commas between them.
const LABELS: &str = "slipway-labels";
/// The taints from the config, with commas between them.
const TAINTS: &str = "slipway-taints";

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Correction {
    /// A merge patch for the Node at `path`.
    Labels { path: String, patch: Value },
    /// The taints have changed: [`taint_patch`] needs the whole Node.
    Taints { path: String, machine: MachineName },
    /// The machine is no longer in the config.
    Delete { path: String },
}

/// Returns the corrections for Nodes, of which it needs the metadata. `serial` is that of the config.
pub(super) fn corrections(cluster: &Cluster, serial: u64, nodes: &[Metadata]) -> Vec<Correction> {
    nodes.iter().flat_map(|node| correct(cluster, serial, node).unwrap_or_default()).collect()
}

fn correct(cluster: &Cluster, serial: u64, node: &Metadata) -> Option<Vec<Correction>> {
    // Parsed, because it becomes part of a path.
    let name: MachineName = node.name.parse().ok()?;
    let path = format!("/api/v1/nodes/{name}");
    let recorded = annotation(node, SERIAL).and_then(|serial| serial.parse::<u64>().ok());
    if recorded.is_some_and(|recorded| recorded > serial) {
        return None;
    }
    let Some(machine) = &cluster.machine_or_member(&name) else {
        // Nodes without the annotation do not come from a machine config.
        return recorded.map(|_| vec![Correction::Delete { path }]);
    };
    let mut corrections = Vec::new();
    if annotation(node, TAINTS).unwrap_or_default() != joined(&machine.taints) {
        corrections.push(Correction::Taints { path: path.clone(), machine: name });
    }
    let labels = label_changes(machine, node);
    if !labels.is_empty() || recorded != Some(serial) {
        let keys = joined(machine.labels.keys());
        let annotations = json!({ SERIAL: serial.to_string(), LABELS: keys });
        let patch = json!({ "metadata": { "labels": labels, "annotations": annotations } });
        corrections.push(Correction::Labels { path, patch });
    }
    Some(corrections)
}

/// The labels to set, and those to remove as null.
fn label_changes(machine: &Machine, node: &Metadata) -> Map<String, Value> {
    let roles = machine.parts.iter().filter_map(|part| match part {
        Part::ControlPlane => Some("node-role.kubernetes.io/control-plane"),
        Part::Worker => Some("node-role.kubernetes.io/worker"),
        Part::Lb | Part::Etcd => None,
    });
    let own = machine.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let wanted: BTreeMap<&str, &str> = roles.map(|role| (role, "")).chain(own).collect();
    let current = |key: &str| node.labels.get(key).map(String::as_str);
    let removed = annotation(node, LABELS).unwrap_or_default().split(',');
    let removed = removed.filter(|key| !wanted.contains_key(key) && current(key).is_some());
    let set = wanted.iter().filter(|(key, value)| current(key) != Some(**value));
    set.map(|(key, value)| ((*key).to_owned(), json!(value)))
        .chain(removed.map(|key| (key.to_owned(), Value::Null)))
        .collect()
}

/// A merge patch that replaces the taints of an earlier config by those of `machine`. It fails if the Node has changed
/// since it was read, because controllers set taints, too.
pub(super) fn taint_patch(machine: &Machine, node: &Node) -> Value {
    let earlier: BTreeSet<Taint> = annotation(&node.metadata, TAINTS)
        .unwrap_or_default()
        .split(',')
        .filter_map(|text| text.to_owned().try_into().ok())
        .collect();
    let ours: Vec<Value> = earlier.union(&machine.taints).map(taint_object).collect();
    let is_same = |one: &Value, other: &Value| one["key"] == other["key"] && one["effect"] == other["effect"];
    let others = node.spec.taints.iter().filter(|taint| !ours.iter().any(|own| is_same(own, taint))).cloned();
    let taints: Vec<Value> = others.chain(machine.taints.iter().map(taint_object)).collect();
    json!({
        "metadata": {
            "resourceVersion": node.metadata.resource_version,
            "annotations": { TAINTS: joined(&machine.taints) },
        },
        "spec": { "taints": taints },
    })
}

fn annotation<'a>(node: &'a Metadata, key: &str) -> Option<&'a str> {
    node.annotations.get(key).map(String::as_str)
}

fn joined<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use fixture::{config, single};

    use super::*;

    fn cluster() -> Cluster {
        config(Part::ControlPlane).cluster
    }

    fn node(name: &str, labels: Value, annotations: Value) -> Metadata {
        serde_json::from_value(json!({ "name": name, "labels": labels, "annotations": annotations })).unwrap()
    }

    /// The label patch of the only node.
    fn labels(cluster: &Cluster, node: Metadata) -> Value {
        match &corrections(cluster, 2, &[node])[..] {
            [Correction::Labels { patch, .. }] => patch["metadata"]["labels"].clone(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_node_gets_its_role_labels() {
        let worker = node("w1", json!({ "kubernetes.io/hostname": "w1" }), json!({}));
        assert_eq!(labels(&cluster(), worker), json!({ "node-role.kubernetes.io/worker": "" }));
        let both =
            json!({ "node-role.kubernetes.io/control-plane": "", "node-role.kubernetes.io/worker": "" });
        assert_eq!(labels(&single().cluster, node("cp1", json!({}), json!({}))), both);
    }

    #[test]
    fn a_node_that_equals_the_config_is_left_alone() {
        let cp = node(
            "cp1",
            json!({ "node-role.kubernetes.io/control-plane": "" }),
            json!({ SERIAL: "2", LABELS: "" }),
        );
        assert_eq!(corrections(&cluster(), 2, &[cp]), []);
    }

    #[test]
    fn only_labels_of_an_earlier_config_are_removed() {
        let mut cluster = cluster();
        cluster.machines[3].labels = [("disk".to_owned(), "ssd".to_owned())].into();
        let has = json!({ "node-role.kubernetes.io/worker": "", "disk": "hdd", "rack": "7", "mine": "x" });
        let changes = labels(&cluster, node("w1", has, json!({ SERIAL: "1", LABELS: "disk,rack" })));
        assert_eq!(changes, json!({ "disk": "ssd", "rack": null }));
    }

    #[test]
    fn the_node_of_a_removed_machine_is_deleted() {
        let of =
            |serial: &str| corrections(&cluster(), 2, &[node("gone", json!({}), json!({ SERIAL: serial }))]);
        assert_eq!(of("1"), [Correction::Delete { path: "/api/v1/nodes/gone".to_owned() }]);
        assert_eq!(of("3"), [], "another control plane has a newer config");
        let foreign = node("virtual", json!({}), json!({}));
        assert_eq!(corrections(&cluster(), 2, &[foreign]), []);
    }

    #[test]
    fn taints_of_users_and_controllers_are_kept() {
        let mut cluster = cluster();
        cluster.machines[3].taints = ["gpu=new:NoSchedule".to_owned().try_into().unwrap()].into();
        let metadata =
            node("w1", json!({}), json!({ SERIAL: "2", TAINTS: "gpu=old:NoSchedule,old:NoExecute" }));
        let found = corrections(&cluster, 2, std::slice::from_ref(&metadata));
        assert!(matches!(&found[0], Correction::Taints { machine, .. } if machine.as_str() == "w1"));
        let not_ready = json!({ "key": "node.kubernetes.io/not-ready", "effect": "NoSchedule" });
        let taints = vec![
            json!({ "key": "gpu", "value": "old", "effect": "NoSchedule" }),
            json!({ "key": "old", "effect": "NoExecute" }),
            not_ready.clone(),
        ];
        let patch = taint_patch(
            &cluster.machines[3],
            &Node {
                metadata,
                spec: kube::objects::NodeSpec { taints, ..Default::default() },
                ..Node::default()
            },
        );
        let new = json!({ "key": "gpu", "value": "new", "effect": "NoSchedule" });
        assert_eq!(patch["spec"]["taints"], json!([not_ready, new]));
        assert_eq!(patch["metadata"]["annotations"][TAINTS], "gpu=new:NoSchedule");
    }
}
