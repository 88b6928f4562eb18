//! Asks machines whether they trust a new signing key, before it signs any config.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use cluster::directory;
use machine_config::MachineName;
use node_api::Verb;
use node_api::reply::{Config, ConfigChange};
use trust::envelope;

use super::Cluster;
use crate::node::{ApiRequest, Refused};

impl Cluster<'_> {
    /// Offers machines the config that they run, with the new signature. They check it, and change nothing.
    pub(super) async fn check_signer(&self) -> Result<()> {
        let key = [self.key.public().context("reading the public half of the signing key")?];
        let (mut unasked, mut confirmed) = (Vec::new(), 0);
        let machines: Vec<MachineName> =
            self.target()?.machines.iter().filter_map(|it| it.name.parse().ok()).collect();
        for (name, own) in machines.iter().filter_map(|name| Some((name, self.config_of(name.as_str())?))) {
            let path = directory::config_path(&self.directory, &own.header.machine);
            let bytes = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
            if envelope::verify(&bytes, &key).is_ok() {
                continue;
            }
            let running = self.ask::<Config>(name, &ApiRequest::new(Verb::Config)).await;
            if running.is_ok_and(|running| running.serial == own.header.serial) {
                let config = envelope::verify(&bytes, &[envelope::signer(&bytes)?])?;
                let sealed = String::from_utf8(self.key.seal(config.payload(), "a new key")?)?;
                let answer =
                    self.ask::<ConfigChange>(name, &ApiRequest::new(Verb::Configure).with_text(sealed)).await;
                answer.map_err(|error| {
                    let what = match error.is::<Refused>() {
                        true => {
                            "does not accept the key of --key, so nothing was changed: see docs/operate/security.md"
                        }
                        false => "has not answered about the key of --key, so nothing was changed: try again",
                    };
                    error.context(format!("{name} {what}"))
                })?;
                confirmed += 1;
            } else {
                unasked.push(name.as_str());
            }
        }
        ensure!(
            unasked.len() < machines.len() || confirmed > 0,
            "another key has signed the configs, and no machine that runs its config answers, so nothing was changed"
        );
        if !unasked.is_empty() {
            self.around.progress.note(&format!(
                "not asked whether they trust the key, because they are off or run another config: {}",
                unasked.join(", ")
            ));
        }
        Ok(())
    }
}
