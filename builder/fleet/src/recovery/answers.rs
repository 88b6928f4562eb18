//! Checks after a restore that pods answer. Their status proves nothing, because it is from the snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kube::objects::{Node, Pod};
use machine_config::kubernetes::NetworkPlugin;
use machine_config::machine::Cluster;
use machine_config::{Part, PlainConfig};
use node_api::Verb;
use node_api::health::check_ready;
use node_api::inspect::{Check, Fault};
use node_api::reply::Config;
use tokio::time::Instant;

use super::{READY_WITHIN, pods};
use crate::kubernetes::Kubernetes;
use crate::node::client::is_unknown_verb;
use crate::node::{Machine, Target};
use crate::rollout::Fleet;
use crate::rollout::fleet::ask;
use crate::{health, probe, wait};

/// Longer than controllers wait for the Leases in the snapshot.
const STEADY_FOR: Duration = Duration::from_secs(20);
/// Afterwards, pods that are not ready are only named: they may have been broken before.
const START_WITHIN: Duration = Duration::from_secs(120);
/// Of each node. Some pods drop pings.
const PODS_ASKED: usize = 4;
const NODES_AT_ONCE: usize = 4;
const NAMES_MAX: usize = 20;

pub(super) async fn wait(fleet: &Fleet, nodes: &Target) -> Result<()> {
    let planes = fleet.with_parts(&[Part::ControlPlane]);
    let plane =
        nodes.machines.iter().find(|it| planes.machines.contains(it)).context("no control plane answers")?;
    let config: Config = ask(nodes, plane, Verb::Config).await?;
    let cluster = PlainConfig::parse(&config.text).context("reading the machines' config")?.cluster;
    let has_workers = !fleet.with_parts(&[Part::Worker]).machines.is_empty();
    if !has_workers {
        fleet.progress.note("the cluster has no workers, so the restore does not wait for CoreDNS");
    }
    let (round, started) = (Round { nodes, plane, cluster, has_workers }, Instant::now());
    let (mut good_since, mut unready) = (None, Vec::new());
    wait::until(READY_WITHIN, async || {
        let since = good_since.take().unwrap_or_else(Instant::now);
        match &fleet.api {
            Some(api) => unready = round.pods_answer(api).await?,
            None if has_workers => round.all_reach_dns().await?,
            None => {}
        }
        ensure!(unready.is_empty() || started.elapsed() > START_WITHIN, "pods are starting");
        ensure!(good_since.insert(since).elapsed() >= STEADY_FOR, "pods answer only now and then");
        Ok(())
    })
    .await?;
    if !unready.is_empty() {
        let names = unready[..unready.len().min(NAMES_MAX)].join(", ");
        fleet.progress.note(&format!("{} pods are not ready yet: {names}", unready.len()));
    }
    Ok(())
}

struct Round<'a> {
    nodes: &'a Target,
    plane: &'a Machine,
    cluster: Cluster,
    /// Without one, a healthy cluster may run no pod at all.
    has_workers: bool,
}

impl Round<'_> {
    /// Returns the pods that are not ready.
    async fn pods_answer(&self, api: &Kubernetes) -> Result<Vec<String>> {
        let (mut ready, mut unready) = (BTreeMap::<String, Vec<Pod>>::new(), Vec::new());
        for pod in pods::active(api).await?.into_iter().filter(|pod| self.nodes.find(pod.node()).is_ok()) {
            match check_ready(&pod.status.conditions) {
                Ok(()) if pod.spec.host_network => {}
                Ok(()) => ready.entry(pod.node().to_owned()).or_default().push(pod),
                Err(_) => unready.push(pod.name()),
            }
        }
        let all = api.nodes().await?;
        let check = async |machine: &Machine| {
            let node = all.iter().find(|node| node.metadata.name == machine.name);
            let pods = ready.get(&machine.name).map_or(&[][..], Vec::as_slice);
            self.check_node(machine, node, pods).await.with_context(|| machine.name.clone())
        };
        stream::iter(&self.nodes.machines).map(check).buffered(NODES_AT_ONCE).try_collect::<()>().await?;
        ensure!(!ready.is_empty() || !self.has_workers, "no pod is ready");
        Ok(unready)
    }

    async fn check_node(&self, machine: &Machine, node: Option<&Node>, pods: &[Pod]) -> Result<()> {
        let node = node.context("it has no Node")?;
        node.check_ready().map_err(anyhow::Error::msg)?;
        let ping = |address: &dyn ToString| Check::Ping { host: address.to_string() };
        let addresses = || pods.iter().filter_map(|pod| pod.status.pod_ip);
        // Network policies never keep a node from its own pods.
        self.any_answers(machine, addresses().take(PODS_ASKED).map(|it| ping(&it)).collect()).await?;
        if self.cluster.kubernetes.network_plugin == NetworkPlugin::Flannel && !pods.is_empty() {
            let subnet = node.spec.pod_cidrs.first().context("its Node has no subnet")?;
            if let Some(old) = addresses().find(|address| !subnet.contains(address)) {
                bail!("a pod has the address {old}, which is not in {subnet}: reboot the machine");
            }
            let bridge = machine_config::families::nth_address(*subnet, 1);
            self.any_answers(self.plane, vec![ping(&bridge)])
                .await
                .context("reaching its pods from a control plane")?;
        }
        Ok(())
    }

    /// For operators without a kubeconfig.
    async fn all_reach_dns(&self) -> Result<()> {
        for machine in &self.nodes.machines {
            match health::dns_answers(self.nodes, machine, &self.cluster).await {
                Err(error) if is_unknown_verb(&error) => {}
                outcome => outcome.with_context(|| format!("reaching CoreDNS from {}", machine.name))?,
            }
        }
        Ok(())
    }

    async fn any_answers(&self, from: &Machine, checks: Vec<Check>) -> Result<()> {
        let results = match probe::run(self.nodes, from, checks).await {
            // Versions before 0.3.0 cannot probe. Their kubelets' reports are the only evidence.
            Err(error) if is_unknown_verb(&error) => return Ok(()),
            results => results?,
        };
        match results
            .first()
            .filter(|_| results.iter().all(|it| it.fault.is_some_and(|fault| fault != Fault::Loss)))
        {
            Some(failed) => bail!("{}", failed.text),
            None => Ok(()),
        }
    }
}
