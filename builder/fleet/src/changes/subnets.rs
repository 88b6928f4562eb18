//! Gives a running cluster IPv6 or larger subnets. Each step follows from the configs and the Nodes, so a second run
//! continues the first.

use anyhow::{Context as _, Result, ensure};
use cluster::update::latest;
use machine_config::MachineConfig;

use super::Cluster;
use crate::rollout::dual_stack;

impl Cluster<'_> {
    /// The warning for a change that cannot be undone.
    pub fn lasting_change(&self) -> Option<&'static str> {
        let (old, new) = (&latest(&self.current)?.cluster, &self.plan.network);
        if self.gains_ipv6() {
            return Some(
                "Pods get IPv6, with no way back. Each node is drained and reboots, one after the other.",
            );
        }
        let grows = old.pod_subnet.trunc() != new.pods || old.more_services.len() < new.more_services.len();
        grows.then_some("The subnets of pods or Services grow, with no way back.")
    }

    fn gains_ipv6(&self) -> bool {
        self.plan.network.pods.second.is_some()
            && latest(&self.current).is_some_and(|old| old.cluster.pod_subnet.second.is_none())
    }

    /// Applies the configs of [`Self::edited`].
    pub async fn apply_edited(&mut self, mut configs: Vec<MachineConfig>) -> Result<()> {
        if self.plan.network.pods.second.is_none() {
            return self.apply(configs).await;
        }
        let converts = self.gains_ipv6();
        if converts {
            self.around.progress.note("step 1 of 3: IPv6 for machines and their firewalls");
            self.apply_without_ipv6_pods().await?;
            self.around.progress.note("step 2 of 3: IPv6 for the programs of Kubernetes");
            configs = self.new_configs(false)?;
        } else {
            // A machine without its Node does not get healthy.
            dual_stack::restore(&self.fleet(&[])?).await?;
        }
        self.apply(configs).await?;
        let mut fleet = self.fleet(&[])?;
        if self.lacks_api.get() {
            // The new configs may have repaired it.
            fleet.check_api().await;
        }
        let Some(api) = &fleet.api else {
            // An earlier run may have stopped before step 3. Only a cluster that has not booted yet has no Nodes.
            let answering = self.answering().await?;
            ensure!(
                !converts && self.control_planes().iter().all(|plane| !answering.contains(plane)),
                "the machines have their configs, but giving Nodes IPv6 needs the Kubernetes API: when it answers, run \
                 slipway cluster apply again"
            );
            self.around
                .progress
                .note("without the Kubernetes API, no Node was checked for IPv6: apply again later");
            return Ok(());
        };
        let outcome = dual_stack::convert_all(&fleet, api, self.plan.network.pods, self.around.report).await;
        outcome.context("giving the Nodes IPv6; slipway cluster apply continues here")
    }

    /// Kubelets get no certificate for an address that control planes do not know yet.
    async fn apply_without_ipv6_pods(&mut self) -> Result<()> {
        let whole = self.plan.network.clone();
        let network = &mut self.plan.network;
        (network.pods.second, network.services.second) = (None, None);
        network.more_services.retain(|subnet| subnet.addr().is_ipv4());
        let outcome = async { self.apply(self.new_configs(self.overwrites)?).await }.await;
        self.plan.network = whole;
        outcome
    }
}
