//! Stops the pods that a snapshot does not have, before their predecessors in the snapshot start again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kube::objects::Pod;
use node_api::Verb;
use node_api::reply::Processes;
use progress::Task;

use super::world::World;
use super::{Backup, KUBELET, READY_WITHIN, Recovery};
use crate::kubernetes::Kubernetes;
use crate::node::{ApiRequest, Target};
use crate::wait;

/// The priority of `system-cluster-critical`.
const CRITICAL: i64 = 2_000_000_000;
const GRACE_SECONDS_MAX: u64 = 600;
/// For a kubelet to report that a pod has ended.
const REPORTED_WITHIN: u64 = 30;

/// All pods that have not ended.
pub(super) async fn active(api: &Kubernetes) -> Result<Vec<Pod>> {
    let (query, mut pods) =
        ("fieldSelector=status.phase%21%3DFailed,status.phase%21%3DSucceeded&", Vec::new());
    api.for_each("/api/v1/pods", query, |pod| pods.push(serde_json::from_value(pod))).await?;
    pods.into_iter().collect::<Result<_, _>>().context("reading the pods")
}

/// Deletes the newer pods by the old API, so that they get their hooks and grace periods. Critical ones go last, as in the
/// kubelet's shutdown: the others may need them for their last writes.
pub(super) async fn stop_newer(api: &Kubernetes, backup: &Backup, nodes: &Target, task: &Task) -> Result<()> {
    let mut newer = active(api).await?;
    newer.retain(|pod| {
        !pod.is_static() && !backup.has_pod(&pod.metadata.uid, pod.node()) && !pod.node().is_empty()
    });
    let (ordinary, critical): (Vec<_>, Vec<_>) = newer.iter().partition(|pod| pod.spec.priority < CRITICAL);
    for group in [ordinary, critical] {
        for pod in &group {
            api.delete(&pod.path()).await?;
        }
        let reachable = || group.iter().filter(|pod| nodes.find(pod.node()).is_ok());
        let Some(grace) = reachable().map(|pod| pod.spec.termination_grace_period_seconds).max() else {
            continue;
        };
        let uids: BTreeSet<&String> = reachable().map(|pod| &pod.metadata.uid).collect();
        let have_ended = async || {
            let left = active(api).await?.iter().filter(|pod| uids.contains(&pod.metadata.uid)).count();
            task.message(&format!("stopping {left} pods that are newer than the snapshot"));
            ensure!(left == 0, "{left} pods still run");
            Ok(())
        };
        wait::until(Duration::from_secs(grace.min(GRACE_SECONDS_MAX) + REPORTED_WITHIN), have_ended).await?;
    }
    Ok(())
}

impl<W: World> Recovery<'_, W> {
    /// Lets kubelets kill the newer pods that are left, as after a disaster without an API. The scheduler is stopped.
    pub(super) async fn kill_newer(&self, backup: &Backup, nodes: &Target) -> Result<()> {
        let running = self.running_pods(nodes).await?;
        let hosts = hosts_of_newer(&running, backup);
        if hosts.is_empty() {
            return Ok(());
        }
        if let Some(api) = &self.fleet.api {
            // These kubelets would start the snapshot's pods at the same time. Their controllers replace them later.
            for pod in active(api).await?.iter().filter(|pod| hosts.contains(pod.node())) {
                let has_controller = pod.metadata.owner_references.iter().any(|owner| owner.controller);
                if has_controller && !running.contains_key(&pod.metadata.uid) {
                    api.delete(&format!("{}?gracePeriodSeconds=0", pod.path())).await?;
                }
            }
        }
        let mut first = nodes.clone();
        first.machines.retain(|machine| hosts.contains(&machine.name));
        self.order(&first, Verb::Start, KUBELET).await?;
        wait::until(READY_WITHIN, async || {
            let left = Vec::from_iter(hosts_of_newer(&self.running_pods(&first).await?, backup));
            ensure!(
                left.is_empty(),
                "pods that are newer than the snapshot still run on {}",
                left.join(", ")
            );
            Ok(())
        })
        .await
    }

    /// The node of each pod with a process, by the pod's UID.
    async fn running_pods(&self, nodes: &Target) -> Result<BTreeMap<String, String>> {
        let mut pods = BTreeMap::new();
        for (machine, reply) in self.world.send(nodes, &ApiRequest::new(Verb::Processes)).await {
            let Processes { processes } =
                reply.with_context(|| format!("listing the processes of {}", machine.name))?;
            pods.extend(
                processes.into_iter().filter_map(|process| Some((process.pod?, machine.name.clone()))),
            );
        }
        Ok(pods)
    }
}

fn hosts_of_newer(running: &BTreeMap<String, String>, backup: &Backup) -> BTreeSet<String> {
    // Static pods have a hash in place of a UUID.
    let newer = running.iter().filter(|(uid, node)| uid.contains('-') && !backup.has_pod(uid, node));
    newer.map(|(_, node)| node.clone()).collect()
}
