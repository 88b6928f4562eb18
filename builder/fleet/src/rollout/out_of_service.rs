//! Declares a machine as switched off, so that Kubernetes replaces all its pods, also those of StatefulSets.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use hyper::StatusCode;
use kube::objects::Node;
use node_api::health::{OUT_OF_SERVICE_MARK, OUT_OF_SERVICE_TAINT};
use progress::{Amount, Outcome};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::drain;
use super::fleet::Fleet;
use crate::kubernetes::Kubernetes;

/// By default, Kubernetes needs 50 s.
const NOT_READY_WITHIN: Duration = Duration::from_secs(75);
/// Kubernetes removes the pods in rounds of 20 s.
const GONE_WITHIN: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_secs(1);

/// Fails if the machine answers. Returns the pods that it has.
pub async fn check(fleet: &Fleet, name: &str) -> Result<Vec<String>> {
    let machine =
        fleet.observe(Some(&[name.to_owned()].into())).await?.pop().context("finding the machine")?;
    ensure!(machine.parts.iter().any(|part| part.is_node()), "{name} runs no pods");
    ensure!(!machine.answers(), "{name} is on. Switch it off first: slipway shutdown --node {name}");
    drain::movable_pods(api(fleet)?, name).await
}

/// Taints the Node, and waits until its pods are gone.
pub async fn declare(fleet: &Fleet, name: &str) -> Result<()> {
    let api = api(fleet)?;
    let task = fleet.progress.task("wait", &format!("until the Node {name} is not Ready"), Amount::Unknown);
    taint(api, name, &fleet.operator).await?;
    task.finish(Outcome::Done(String::new()));
    let task = fleet.progress.task("wait", &format!("until the pods of {name} are gone"), Amount::Unknown);
    let started = Instant::now();
    loop {
        let left = drain::movable_pods(api, name).await?;
        if left.is_empty() {
            task.finish(Outcome::Done(String::new()));
            return Ok(());
        }
        ensure!(
            started.elapsed() < GONE_WITHIN,
            "{name} is out of service, but these pods tolerate that or have finalizers: {}",
            left.join(", ")
        );
        sleep(POLL).await;
    }
}

fn api(fleet: &Fleet) -> Result<&Kubernetes> {
    fleet.api.as_ref().context("it needs a kubeconfig for the Kubernetes API")
}

async fn taint(api: &Kubernetes, name: &str, operator: &str) -> Result<()> {
    let (path, started) = (format!("/api/v1/nodes/{name}"), Instant::now());
    while started.elapsed() < NOT_READY_WITHIN {
        if let Some(patch) = patch(&api.get(&path).await?, operator)? {
            match api.merge(&path, &patch).await {
                Err(error) if error.has_status(StatusCode::CONFLICT) => {}
                outcome => return outcome.map(drop).context("tainting the Node"),
            }
        }
        sleep(POLL).await;
    }
    bail!("the Node {name} is still Ready: its machine is on, although this computer does not reach it")
}

/// None while the Node is Ready.
fn patch(node: &Value, operator: &str) -> Result<Option<Value>> {
    let found = Node::deserialize(node).context("reading the Node")?;
    let others = node["spec"]["taints"].as_array().into_iter().flatten();
    let own = json!({ "key": OUT_OF_SERVICE_TAINT, "value": "nodeshutdown", "effect": "NoExecute" });
    let taints: Vec<&Value> =
        others.filter(|taint| taint["key"] != OUT_OF_SERVICE_TAINT).chain([&own]).collect();
    let metadata = json!({ "resourceVersion": found.metadata.resource_version, "annotations": { OUT_OF_SERVICE_MARK: operator } });
    Ok((!found.is_ready()).then(|| json!({ "metadata": metadata, "spec": { "taints": taints } })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_is_not_ready_gets_the_taint_and_only_once() {
        let mut node = json!({
            "spec": { "taints": [{ "key": "gpu", "effect": "NoSchedule" }, { "key": OUT_OF_SERVICE_TAINT }] },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        assert_eq!(patch(&node, "ann").unwrap(), None);
        node["status"]["conditions"][0]["status"] = json!("Unknown");
        let taints = patch(&node, "ann").unwrap().unwrap()["spec"]["taints"].take();
        assert_eq!((&taints[0], taints.as_array().unwrap().len()), (&node["spec"]["taints"][0], 2));
    }
}
