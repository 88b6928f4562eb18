//! Replaces all CAs. The first run ends when all machines trust the new ones, so that people and pods can be changed before
//! the second run.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use cluster::ca::Step;
use cluster::directory;
use jiff::Timestamp;
use node_api::Verb;
use node_api::reply::Certificates;
use tokio::time::sleep;

use super::Cluster;
use super::rotate::wait_until;
use crate::node::ApiRequest;

/// Controllers publish the new CA within 20 s, kubelets update the files in pods within 90 s, and programs with a recent
/// Kubernetes client read them every 5 minutes.
const PODS_UPDATE: Duration = Duration::from_secs(7 * 60);

impl Cluster<'_> {
    /// Continues a change that was interrupted.
    pub(super) async fn rotate_cas(&mut self) -> Result<()> {
        match self.secrets.ca_step() {
            None => self.secrets.replace_cas(&self.plan, Timestamp::now()).context("making new CAs")?,
            Some(Step::Pause) => {
                self.wait_for_pods().await;
                self.secrets.advance_cas();
            }
            Some(_) => {}
        }
        loop {
            self.reach_all().await?;
            let done = self.secrets.ca_step();
            if done == Some(Step::Renew) {
                self.wait_for_nodes().await?;
            }
            self.secrets.advance_cas();
            match done {
                Some(Step::Trust) => return self.pause(),
                Some(Step::Drop) => {
                    self.around.progress.note("the cluster trusts only the new CAs");
                    return self.write_step();
                }
                _ => {}
            }
        }
    }

    /// Stores a step that changes no config.
    fn write_step(&self) -> Result<()> {
        directory::write_secrets(&self.directory, &self.secrets)?;
        self.save_for_git()
    }

    fn pause(&mut self) -> Result<()> {
        let until =
            Timestamp::now().checked_add(PODS_UPDATE).context("calculating when pods trust the new CAs")?;
        self.secrets.pods_need_old_cas_until = Some(until);
        self.write_step()?;
        self.write_admin()?;
        self.around.progress.note(
            "the cluster trusts the old and the new CAs. Give other people and programs new credentials, restart pods that \
             read the CA only when they start, and then run the command again",
        );
        Ok(())
    }

    async fn wait_for_pods(&mut self) {
        if let Some(until) = self.secrets.pods_need_old_cas_until.take()
            && let Ok(remaining) = Duration::try_from(until.duration_since(Timestamp::now()))
        {
            let seconds = remaining.as_secs();
            self.around.progress.note(&format!("waiting {seconds} s until pods trust the new CAs"));
            sleep(remaining).await;
        }
    }

    /// Machines list only the kubelet's certificates of the new CA.
    async fn wait_for_nodes(&self) -> Result<()> {
        let request = ApiRequest::new(Verb::Certificates);
        for machine in self.nodes()? {
            wait_until(&format!("the kubelet of {machine} has certificates of the new CA"), async || {
                let reply: Certificates = self.ask(&machine, &request).await?;
                for name in ["pki/kubelet-client", "pki/kubelet-server"] {
                    let is_listed = reply.certificates.iter().any(|certificate| certificate.name == name);
                    ensure!(is_listed, "it has no {name}");
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}
