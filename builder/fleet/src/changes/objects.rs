//! Waits until control planes have applied the objects of `manifests`, and reports those that the API server refuses.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use cluster::manifests;
use hyper::StatusCode;
use progress::{Amount, Outcome};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::kubernetes::Kubernetes;

/// The record of the agent `cluster`.
const RECORD: &str = "/api/v1/namespaces/kube-system/configmaps/slipway-applied";
/// For thousands of objects, or for webhooks that do not answer.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A definition or webhook may come from a pod of the same files. The agent tries twice more in this time.
const PATIENCE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct Record {
    serial: String,
    /// Absent if control planes are older than 0.3.0.
    owned: Option<String>,
    /// Absent while objects change.
    refused: Option<String>,
}

impl Cluster<'_> {
    /// Fails if objects are refused. Clusters that have and had no `manifests` are not asked.
    pub async fn check_objects(&self) -> Result<()> {
        let planes = || self.current.values().filter(|config| config.parts.control_plane.is_some());
        if !self.changes_objects && planes().all(|config| manifests::of(config).is_none()) {
            return Ok(());
        }
        let unchecked = |why: &str| self.around.progress.note(&format!("`manifests` are not checked: {why}"));
        let fleet = self.fleet(&[])?;
        let Some(api) = fleet.api.as_ref().filter(|_| !self.lacks_api.get()) else {
            let why = "the Kubernetes API does not answer. Control planes apply them when it does";
            ensure!(!self.changes_objects, "the new `manifests` are not applied yet: {why}");
            unchecked(why);
            return Ok(());
        };
        let serial = planes().map(|config| config.header.serial).max().unwrap_or_default();
        let names = planes().map(|config| config.header.machine.to_string()).collect();
        if fleet.observe(Some(&names)).await?.iter().all(|machine| machine.config < Some(serial)) {
            unchecked("control planes apply them after their reboot");
            return Ok(());
        }
        let task = self.around.progress.task("apply", "manifests", Amount::Unknown);
        let patience = if self.changes_objects { PATIENCE } else { Duration::ZERO };
        let started = Instant::now();
        loop {
            let record = read(api).await?;
            if record.as_ref().is_some_and(|record| record.owned.is_none()) {
                unchecked("control planes before 0.3.0 report refused objects only in slipway status");
                task.finish(Outcome::Done("not checked".to_owned()));
                return Ok(());
            }
            match record.and_then(|record| record.refusals(serial)) {
                Some(refused) if refused.is_empty() => break,
                Some(refused) if started.elapsed() >= patience => bail!(
                    "the API server refuses objects. Control planes try again every minute, and delete \
                     nothing until all objects are applied:\n  {}",
                    refused.replace('\n', "\n  ")
                ),
                _ => ensure!(
                    started.elapsed() < TIMEOUT,
                    "control planes have not applied `manifests` after {} s: see slipway logs cluster",
                    TIMEOUT.as_secs()
                ),
            }
            sleep(POLL).await;
        }
        task.finish(Outcome::Done(String::new()));
        Ok(())
    }
}

async fn read(api: &Kubernetes) -> Result<Option<Record>> {
    match api.get(RECORD).await {
        Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(None),
        outcome => {
            Record::deserialize(&outcome?["data"]).map(Some).context("reading the ConfigMap slipway-applied")
        }
    }
}

impl Record {
    /// A refusal per line. None while control planes have not finished with this serial.
    fn refusals(self, serial: u64) -> Option<String> {
        self.refused.filter(|_| self.serial.parse().is_ok_and(|applied: u64| applied >= serial))
    }
}
