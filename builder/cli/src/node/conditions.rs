//! Problems that Kubernetes reports about Nodes, such as `DiskPressure`.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::mpsc;

use anyhow::{Context as _, Result};
use kube::objects::{List, Node};
use node_api::reply::{Alarm, Stage, Status};
use tokio::time::timeout;

use super::runtime;
use super::target_args::TargetArgs;

const NODES: &str = "/api/v1/nodes";

/// By machine.
type Alarms = BTreeMap<String, Vec<Alarm>>;

/// Asks the Kubernetes API while machines reply. Returns a function that adds a Node's problems to its machine's status.
pub(super) fn request(args: &TargetArgs) -> Result<impl Fn(&mut Status) + use<>> {
    let (sender, receiver) = mpsc::channel();
    // This error ends the command, so it needs no warning.
    args.directory()?;
    if let Ok(Some(api)) = args.find_kubernetes().inspect_err(warn) {
        let limit = args.connect_timeout();
        runtime()?.spawn(async move {
            let nodes = async { timeout(limit, api.read_once(NODES)).await.context("no answer in time")? };
            match nodes.await {
                Ok(nodes) => drop(sender.send(alarms(&nodes))),
                Err(error) => warn(&error),
            }
        });
    }
    let alarms = LazyCell::new(move || receiver.recv().unwrap_or_default());
    Ok(move |status: &mut Status| {
        // While a machine boots, its Node is not ready, which is no problem.
        if status.stage == Stage::Up {
            status.alarms.extend(alarms.get(&status.machine).into_iter().flatten().cloned());
        }
    })
}

fn warn(error: &anyhow::Error) {
    tracing::warn!("the Kubernetes API does not say which Nodes have problems: {error:#}");
}

fn alarms(nodes: &List<Node>) -> Alarms {
    nodes.items.iter().map(|node| (node.metadata.name.clone(), node.alarms())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn conditions_that_need_attention_become_alarms() {
        let condition = |kind: &str, status: &str, message: &str| json!({ "type": kind, "status": status, "message": message });
        let node = |name: &str, conditions: [Value; 2]| json!({ "metadata": { "name": name }, "status": { "conditions": conditions } });
        let nodes = json!({ "items": [
            node("w1", [condition("DiskPressure", "True", "kubelet has disk pressure"), condition("Ready", "True", "")]),
            node("w2", [condition("DiskPressure", "False", ""), condition("Ready", "Unknown", "Kubelet stopped posting node status.")]),
        ] });
        let alarms = alarms(&serde_json::from_value(nodes).unwrap());
        let texts = |name: &str| alarms[name].iter().map(|alarm| alarm.text.as_str()).collect::<Vec<_>>();
        assert_eq!(texts("w1"), ["the Node has DiskPressure: kubelet has disk pressure"]);
        assert_eq!(texts("w2"), ["the Node is not Ready: Kubelet stopped posting node status."]);
    }
}
