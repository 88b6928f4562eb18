//! Restores a snapshot of etcd. Every member gets it before the first one replaces its data.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use machine_config::Part;
use node_api::Verb;
use node_api::reply::{Config, Etcd};
use node_api::request::EtcdRestoreRequest;
use progress::{Amount, Outcome};

use super::world::World;
use super::{READY_WITHIN, Recovery, keys};
use crate::node::{ApiRequest, Machine, Target, running_keys};
use crate::wait;

impl<W: World> Recovery<'_, W> {
    /// Returns the names of the members when the API is ready, and its Secrets can be read.
    pub async fn restore(&self, snapshot: &Path) -> Result<Vec<String>> {
        let members = self.replace_data(snapshot).await?;
        let task = self.fleet.progress.task("restart", "Kubernetes", Amount::Unknown);
        self.restart_kubernetes(&task).await?;
        task.finish(Outcome::Done(String::new()));
        Ok(members)
    }

    pub(super) async fn replace_data(&self, snapshot: &Path) -> Result<Vec<String>> {
        let members = self.fleet.with_parts(&[Part::Etcd]);
        ensure!(!members.machines.is_empty(), "the cluster has no etcd member");
        let mut old = BTreeSet::new();
        for (Machine { name, .. }, reply) in
            self.world.send::<Etcd>(&members, &ApiRequest::new(Verb::Etcd)).await
        {
            let hint = "a restore needs all etcd members. If they are lost, run slipway etcd recover";
            let etcd = reply.with_context(|| format!("asking {name}: {hint}"))?;
            old.extend(etcd.member.map(|member| member.id));
        }
        self.check_keys(snapshot).await?;
        for machine in &members.machines {
            let uploading = || format!("uploading the snapshot to {}", machine.name);
            self.world.upload(snapshot, machine).await.with_context(uploading)?;
        }
        let task = self.fleet.progress.task("restore", &members.cluster, Amount::Unknown);
        let id = u64::try_from(Timestamp::now().as_millisecond()).context("reading the clock")?;
        let request = ApiRequest::new(Verb::EtcdRestore).with_body(&EtcdRestoreRequest { id })?;
        for (machine, reply) in self.world.send::<Etcd>(&members, &request).await {
            reply
                .with_context(|| format!("{} has not been restored: run the command again", machine.name))?;
        }
        task.message("waiting for a quorum");
        wait::until(READY_WITHIN, async || self.has_quorum(&members, &old).await).await?;
        task.finish(Outcome::Done(String::new()));
        Ok(members.machines.into_iter().map(|machine| machine.name).collect())
    }

    /// Refuses a snapshot if a control plane could not decrypt its Secrets.
    async fn check_keys(&self, snapshot: &Path) -> Result<()> {
        let planes = self.fleet.with_parts(&[Part::ControlPlane]);
        let replies = self.world.send::<Config>(&planes, &ApiRequest::new(Verb::Config)).await;
        let configs: Vec<Config> = replies.into_iter().filter_map(|(_, reply)| reply.ok()).collect();
        ensure!(!configs.is_empty(), "no control plane answers, so nothing was changed: switch one on");
        let needed = File::open(snapshot).and_then(keys::newest);
        let Some(needed) = needed.with_context(|| format!("reading {}", snapshot.display()))? else {
            return Ok(());
        };
        for config in configs {
            ensure!(
                running_keys::numbers(&config)?.contains(&needed),
                "the Secrets in {} need key {needed}, which {} does not have, so nothing was changed. A secrets.toml from \
                 the time of the snapshot has that key: see docs/etcd.md",
                snapshot.display(),
                config.machine
            );
        }
        Ok(())
    }

    /// Fails unless all members have a quorum and other IDs than the `old` ones.
    async fn has_quorum(&self, members: &Target, old: &BTreeSet<String>) -> Result<()> {
        let is_ready = |etcd: &Etcd| {
            etcd.member.as_ref().is_some_and(|member| member.has_leader && !old.contains(&member.id))
        };
        let replies = self.world.send::<Etcd>(members, &ApiRequest::new(Verb::Etcd)).await;
        let missing = replies.iter().filter(|(_, reply)| !reply.as_ref().is_ok_and(is_ready));
        let missing: Vec<&str> = missing.map(|(machine, _)| machine.name.as_str()).collect();
        ensure!(
            missing.is_empty(),
            "the restored etcd is not ready on {}: see slipway status",
            missing.join(", ")
        );
        Ok(())
    }
}
