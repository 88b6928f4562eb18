//! Brings etcd back after a disaster, and Kubernetes with it.
//!
//! The engine of rollouts changes one member at a time to keep the quorum. A recovery has none to keep, and changes all at once.

mod answers;
mod backup;
mod bolt;
pub mod drill;
mod pods;
mod restore;
#[cfg(test)]
mod simulation;
pub mod snapshot;
mod survivor;
mod world;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use machine_config::Part;
use node_api::Verb;
use node_api::health::{STEADY_FOR, Streak};
use node_api::reply::{Accepted, Service, State};
use progress::Task;
use tokio::time::Instant;

use crate::node::{ApiRequest, Machine, Target, fan_out};
use crate::rollout::Fleet;
use crate::wait;
use world::{Running, World};

pub use backup::{Backup, keys_in};
pub use restore::{Checked, Restored};
pub use survivor::Survivor;

/// For etcd or an API server to start with the new data.
const READY_WITHIN: Duration = Duration::from_secs(300);
const ORDER_WITHIN: Duration = Duration::from_secs(10);
const API_SERVER: &str = "kube-apiserver";
/// A kubelet creates its Node only when it starts, and flannel writes the address of its tunnel only then. The new data
/// may have neither.
const NODE_SERVICES: [&str; 2] = [FLANNEL, KUBELET];
const FLANNEL: &str = "flannel";
const KUBELET: &str = "kubelet";

#[derive(Debug)]
pub struct Recovery<'a, W = Running<'a>> {
    fleet: &'a Fleet,
    world: W,
}

impl<'a> Recovery<'a> {
    pub fn new(fleet: &'a Fleet) -> Self {
        Self { fleet, world: Running { fleet } }
    }
}

impl<W: World> Recovery<'_, W> {
    /// Restarts the clients of etcd, because their caches have data that is gone.
    async fn restart_kubernetes(&self, task: &Task) -> Result<()> {
        task.message("restarting API servers");
        let served = self.restart_api().await;
        task.message("restarting kubelets");
        for service in NODE_SERVICES {
            self.restart(&self.fleet.with_parts(&[Part::ControlPlane, Part::Worker]), service).await;
        }
        served.context("etcd has a quorum, but Kubernetes does not work with its data yet")
    }

    /// Waits until API servers serve the new data. Until then, nodes could still read the old data from their caches.
    async fn restart_api(&self) -> Result<()> {
        let restarted = self.restart(&self.fleet.with_parts(&[Part::ControlPlane]), API_SERVER).await;
        ensure!(
            !restarted.machines.is_empty(),
            "no control plane answers: switch one on, and see slipway status"
        );
        let (request, started) = (ApiRequest::for_service(Verb::Service, API_SERVER), Instant::now());
        let mut streak = Streak::default();
        wait::until(READY_WITHIN, async || {
            let replies = self.world.send::<Service>(&restarted, &request).await;
            let reading = |(_, reply): &fan_out::Reply<Service>| {
                reply.as_ref().map_or((0, false), |service| (service.starts, service.state.is_good()))
            };
            let steady = streak.note(started.elapsed(), replies.iter().map(reading));
            ensure!(steady >= Some(STEADY_FOR), "an API server is not ready: see slipway logs {API_SERVER}");
            Ok(())
        })
        .await?;
        self.world.read_secrets().await.context("reading the Secrets")
    }

    /// Starts or stops a service on all machines of `target`.
    async fn order(&self, target: &Target, verb: Verb, service: &str) -> Result<()> {
        let request = ApiRequest::for_service(verb, service);
        wait::until(ORDER_WITHIN, async || {
            for (machine, reply) in self.world.send::<Accepted>(target, &request).await {
                reply.with_context(|| format!("{service} on {}", machine.name))?;
            }
            Ok(())
        })
        .await
    }

    /// Waits until a service is in one of these states on all machines of `target`.
    async fn reaches(&self, target: &Target, service: &str, states: &[State]) -> Result<()> {
        let request = ApiRequest::for_service(Verb::Service, service);
        wait::until(READY_WITHIN, async || {
            for (Machine { name, .. }, reply) in self.world.send::<Service>(target, &request).await {
                let state = reply.with_context(|| format!("asking {name}"))?.state;
                ensure!(
                    states.contains(&state),
                    "waiting for {service} on {name}: see slipway explain {service}"
                );
            }
            Ok(())
        })
        .await
    }

    /// Restarts a service, and returns the machines that did so. Those that are off need no restart.
    async fn restart(&self, target: &Target, service: &str) -> Target {
        let mut machines: Vec<Machine> = Vec::new();
        for (machine, reply) in
            self.world.send::<Accepted>(target, &ApiRequest::for_service(Verb::Restart, service)).await
        {
            match reply {
                Ok(_) => machines.push(machine),
                Err(error) => {
                    self.fleet.progress.note(&format!("restarting {service} on {}: {error:#}", machine.name))
                }
            }
        }
        Target { machines, ..target.clone() }
    }
}
