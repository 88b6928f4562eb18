//! Refuses changes from a copy of the directory that is behind the cluster, such as a second operator's.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use cluster::differences::from_redacted;
use kube::objects::Lease;
use node_api::Verb;
use node_api::reply::Config;
use serde_json::json;
use tokio::time::timeout;

use super::Cluster;
use crate::kubernetes::Kubernetes;
use crate::node::running_keys::numbers;
use crate::node::{ApiRequest, fan_out};
use crate::rollout::lock;

/// The annotation of the lock with the newest serial and its operator.
const AUTHOR: &str = "slipway-config";
const AUTHOR_TIMEOUT: Duration = Duration::from_secs(5);
const DIFFERENCES_MAX: usize = 20;

impl Cluster<'_> {
    /// Lets the next change replace configs that this directory does not have.
    pub async fn overwrite(&mut self) -> Result<()> {
        for running in self.unknown_configs().await? {
            self.check_keys(&running)?;
            let name = self.config_of(&running.machine).map(|own| own.header.machine.clone());
            if let Some(own) = name.and_then(|name| self.current.get_mut(&name)) {
                own.header.serial = own.header.serial.max(running.serial);
            }
        }
        self.overwrites = true;
        Ok(())
    }

    /// Asks a machine again, just before it gets its config: it may have been off at the first check.
    pub(super) fn check_before_delivery(&self, running: &Config) -> Result<()> {
        if !self.is_unknown(running) {
            return Ok(());
        }
        ensure!(self.overwrites, "{}", behind(running.serial));
        self.check_keys(running)
    }

    fn check_keys(&self, running: &Config) -> Result<()> {
        let keys = self.secrets.encryption_key.all().iter().map(|key| key.number).collect();
        ensure!(
            numbers(running)?.is_subset(&keys),
            "{} has a key for Secrets that secrets.toml lacks, and no Secret could be read without it: get the newer \
             directory",
            running.machine
        );
        Ok(())
    }

    pub(super) async fn refuse_if_behind(&self) -> Result<()> {
        let unknown = self.unknown_configs().await?;
        let Some(newest) = unknown.iter().max_by_key(|running| running.serial) else { return Ok(()) };
        let mut changes = Vec::new();
        for running in &unknown {
            let Some(own) = self.current.get(&running.machine.parse()?) else { continue };
            let table =
                running.text.parse().with_context(|| format!("reading the config of {}", running.machine))?;
            let found = from_redacted(own, table).context("comparing configs")?;
            let new: Vec<String> = found.into_iter().filter(|change| !changes.contains(change)).collect();
            changes.extend(new);
            if changes.len() >= DIFFERENCES_MAX {
                break;
            }
        }
        changes.truncate(DIFFERENCES_MAX);
        if changes.is_empty() {
            changes.push("only secrets or manifests, which machines do not show".to_owned());
        }
        let author = self.author(newest.serial).await.unwrap_or_else(|| "another copy of it".to_owned());
        let Config { machine, serial, issued, .. } = newest;
        bail!(
            "{} is behind the cluster, so nothing was changed. {machine} has config {serial}, which {author} made at \
             {issued}. The machines differ in:\n  {}\nGet the newer directory, and repeat your edit there. If it is lost, \
             slipway cluster apply --overwrite undoes its changes",
            self.directory.display(),
            changes.join("\n  ")
        )
    }

    /// The running configs that were not made in this directory. Machines that do not answer are left out.
    async fn unknown_configs(&self) -> Result<Vec<Config>> {
        let request = ApiRequest::new(Verb::Config);
        let replies = fan_out::send::<Config>(&self.target()?, &request).all().await;
        let running = replies.into_iter().filter_map(|(_, reply)| reply.ok());
        Ok(running.filter(|running| self.is_unknown(running)).collect())
    }

    fn is_unknown(&self, running: &Config) -> bool {
        let own = self.config_of(&running.machine);
        own.is_some_and(|own| running.serial > own.header.serial)
            || running.issued.parse().is_ok_and(|issued| self.history.contradicts(running.serial, issued))
    }

    /// Notes the author of the newest configs, for the refusal that other operators may get.
    pub(super) async fn record_author(&self, api: &Kubernetes) {
        let serial = self.current.values().map(|config| config.header.serial).max().unwrap_or_default();
        let patch = json!({ "metadata": { "annotations": { AUTHOR: format!("{serial} {}", self.around.operator) } } });
        if !matches!(timeout(AUTHOR_TIMEOUT, api.merge(lock::PATH, &patch)).await, Ok(Ok(_))) {
            tracing::debug!("the Kubernetes API has not stored the author of the configs");
        }
    }

    async fn author(&self, serial: u64) -> Option<String> {
        let api = Kubernetes::find(&self.directory, self.around.site).ok()??;
        let lease = timeout(AUTHOR_TIMEOUT, api.read_once::<Lease>(lock::PATH)).await.ok()?.ok()?;
        let noted = lease.metadata.annotations.get(AUTHOR)?;
        noted.strip_prefix(&format!("{serial} ")).map(str::to_owned)
    }
}

pub(super) fn behind(serial: u64) -> String {
    format!(
        "runs config {serial} of another copy of the directory: get the newer directory, and repeat your edit there"
    )
}
