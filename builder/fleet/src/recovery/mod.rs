//! Brings etcd back after a disaster, and Kubernetes with it.

pub mod drill;
mod keys;
mod restore;
mod survivor;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use machine_config::Part;
use node_api::Verb;
use node_api::health::{STEADY_FOR, Streak};
use node_api::reply::{Accepted, Service};
use progress::Task;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::node::{ApiRequest, Machine, Target, fan_out};
use crate::rollout::Fleet;
use crate::wait;

pub use survivor::Survivor;

/// For etcd or an API server to start with the new data.
const READY_WITHIN: Duration = Duration::from_secs(300);
const API_SERVER: &str = "kube-apiserver";
/// A kubelet creates its Node only when it starts, and flannel writes the address of its tunnel only then. The new data
/// may have neither.
const NODE_SERVICES: [&str; 2] = ["kubelet", "flannel"];

#[derive(Debug)]
pub struct Recovery<'a> {
    pub fleet: &'a Fleet,
    pub connect_timeout: Duration,
}

impl Recovery<'_> {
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
            let replies = self.send::<Service>(&restarted, &request).await;
            let reading = |(_, reply): &fan_out::Reply<Service>| {
                reply.as_ref().map_or((0, false), |service| (service.starts, service.state.is_good()))
            };
            let steady = streak.note(started.elapsed(), replies.iter().map(reading));
            ensure!(steady >= Some(STEADY_FOR), "an API server is not ready: see slipway logs {API_SERVER}");
            Ok(())
        })
        .await?;
        // Without a kubeconfig, readiness is the evidence: an API server is ready only after it has listed all Secrets.
        let Some(api) = &self.fleet.api else { return Ok(()) };
        api.count("/api/v1/secrets").await.map(drop).context("reading the Secrets")
    }

    /// Restarts a service, and returns the machines that did so. Those that are off need no restart.
    async fn restart(&self, target: &Target, service: &str) -> Target {
        let mut machines: Vec<Machine> = Vec::new();
        for (machine, reply) in
            self.send::<Accepted>(target, &ApiRequest::for_service(Verb::Restart, service)).await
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

    async fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &Target,
        request: &ApiRequest,
    ) -> Vec<fan_out::Reply<T>> {
        fan_out::send(target, request, self.connect_timeout).all().await
    }
}
