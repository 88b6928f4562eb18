//! Restores a snapshot of etcd. Every member gets it before the first one replaces its data.

mod keys;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use machine_config::Part;
use node_api::Verb;
use node_api::reply::{Accepted, Config, Etcd, Status};
use node_api::request::EtcdRestoreRequest;
use progress::{Amount, Outcome};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::kubernetes::Kubernetes;
use crate::node::{ApiRequest, Connection, Machine, Target, Upload, fan_out, running_keys};
use crate::rollout::Fleet;

/// For etcd or an API server to start with the restored data.
const READY_WITHIN: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_secs(1);
const API_SERVER: &str = "kube-apiserver";
/// A kubelet creates its Node only when it starts, and flannel writes the address of its tunnel only then. The snapshot
/// may have neither.
const NODE_SERVICES: [&str; 2] = ["kubelet", "flannel"];

#[derive(Debug)]
pub struct Restore<'a> {
    pub fleet: &'a Fleet,
    pub snapshot: &'a Path,
    pub connect_timeout: Duration,
}

impl Restore<'_> {
    /// Returns the names of the members when the API is ready, and its Secrets can be read.
    pub async fn run(&self) -> Result<Vec<String>> {
        let members = self.with(&[Part::Etcd]);
        ensure!(!members.machines.is_empty(), "the cluster has no etcd member");
        let mut old = BTreeSet::new();
        for (machine, reply) in self.send::<Etcd>(&members, &ApiRequest::new(Verb::Etcd)).await {
            let etcd = reply
                .with_context(|| format!("asking {}: a restore needs all etcd members", machine.name))?;
            old.extend(etcd.member.map(|member| member.id));
        }
        self.check_keys().await?;
        for machine in &members.machines {
            self.upload(machine)
                .await
                .with_context(|| format!("uploading the snapshot to {}", machine.name))?;
        }
        let task = self.fleet.progress.task("restore", &members.cluster, Amount::Unknown);
        let id = u64::try_from(Timestamp::now().as_millisecond()).context("reading the clock")?;
        let request = ApiRequest::new(Verb::EtcdRestore).with_body(&EtcdRestoreRequest { id })?;
        for (machine, reply) in self.send::<Etcd>(&members, &request).await {
            reply
                .with_context(|| format!("{} has not been restored: run the command again", machine.name))?;
        }
        task.message("waiting for a quorum");
        wait(async || self.has_quorum(&members, &old).await).await?;
        task.message("restarting API servers");
        let served = self.restart_api().await;
        task.message("restarting kubelets");
        for service in NODE_SERVICES {
            self.restart(&self.with(&[Part::ControlPlane, Part::Worker]), service).await;
        }
        served.context("etcd has the snapshot's data, but Kubernetes does not work with it yet")?;
        task.finish(Outcome::Done(String::new()));
        Ok(members.machines.into_iter().map(|machine| machine.name).collect())
    }

    /// Refuses a snapshot whose Secrets a control plane could not decrypt.
    async fn check_keys(&self) -> Result<()> {
        let reading = || format!("reading {}", self.snapshot.display());
        let needed = File::open(self.snapshot).and_then(keys::newest).with_context(reading)?;
        let Some(needed) = needed else { return Ok(()) };
        let replies =
            self.send::<Config>(&self.with(&[Part::ControlPlane]), &ApiRequest::new(Verb::Config)).await;
        for config in replies.into_iter().filter_map(|(_, reply)| reply.ok()) {
            ensure!(
                running_keys::numbers(&config)?.contains(&needed),
                "the Secrets in {} need key {needed}, which {} does not have, so nothing was changed. A secrets.toml from \
                 the time of the snapshot has that key: see docs/etcd.md",
                self.snapshot.display(),
                config.machine
            );
        }
        Ok(())
    }

    async fn upload(&self, machine: &Machine) -> Result<()> {
        let file = File::open(self.snapshot)?;
        let length = file.metadata()?.len();
        let task = self.fleet.progress.task("upload", &machine.name, Amount::Bytes(length));
        let mut connection = Connection::open(&self.fleet.target, machine, self.connect_timeout).await?;
        connection.upload::<Etcd>(Verb::EtcdUpload, Upload::new(file, length, Some(task))).await.map(drop)
    }

    /// Fails unless all members have a quorum and other IDs than the `old` ones.
    async fn has_quorum(&self, members: &Target, old: &BTreeSet<String>) -> Result<()> {
        let is_ready = |etcd: &Etcd| {
            etcd.member.as_ref().is_some_and(|member| member.has_leader && !old.contains(&member.id))
        };
        let replies = self.send::<Etcd>(members, &ApiRequest::new(Verb::Etcd)).await;
        let missing = replies.iter().filter(|(_, reply)| !reply.as_ref().is_ok_and(is_ready));
        let missing: Vec<&str> = missing.map(|(machine, _)| machine.name.as_str()).collect();
        ensure!(
            missing.is_empty(),
            "the restored etcd is not ready on {}: see slipway status",
            missing.join(", ")
        );
        Ok(())
    }

    /// Waits until API servers serve the restored data. Until then, nodes could still read the old data from their caches.
    async fn restart_api(&self) -> Result<()> {
        let restarted = self.restart(&self.with(&[Part::ControlPlane]), API_SERVER).await;
        ensure!(
            !restarted.machines.is_empty(),
            "no control plane answers: switch one on, and see slipway status"
        );
        wait(async || {
            for (Machine { name, .. }, reply) in
                self.send::<Status>(&restarted, &ApiRequest::new(Verb::Status)).await
            {
                if reply?.waiting_for.iter().any(|service| service == API_SERVER) {
                    bail!(
                        "the API server of {name} is not ready: see slipway logs {API_SERVER} --node {name}"
                    );
                }
            }
            Ok(())
        })
        .await?;
        // Without a kubeconfig, readiness is the evidence: an API server is ready only after it has listed all Secrets.
        let Some(api) = &self.fleet.api else { return Ok(()) };
        read_secrets(api).await.context("reading the Secrets")
    }

    /// Restarts a service, and returns the machines that did so. Those that are off need no restart.
    async fn restart(&self, target: &Target, service: &str) -> Target {
        let mut machines = Vec::new();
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

    /// The machines with one of these parts.
    fn with(&self, parts: &[Part]) -> Target {
        let mut target = self.fleet.target.clone();
        target.machines.retain(|machine| parts.iter().any(|part| self.fleet.has_part(machine, *part)));
        target
    }

    async fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &Target,
        request: &ApiRequest,
    ) -> Vec<fan_out::Reply<T>> {
        fan_out::send(target, request, self.connect_timeout).all().await
    }
}

/// Repeats a check until it succeeds. Returns its last error if that takes too long.
async fn wait(check: impl AsyncFn() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => sleep(POLL).await,
            outcome => return outcome,
        }
    }
}

async fn read_secrets(api: &Kubernetes) -> Result<()> {
    let mut page = String::new();
    loop {
        let list = api.get(&format!("/api/v1/secrets?limit=50&continue={page}")).await?;
        match list["metadata"]["continue"].as_str() {
            Some(next) if !next.is_empty() => next.clone_into(&mut page),
            _ => return Ok(()),
        }
    }
}
