//! Stores configs, and gives them to the other agents.
//!
//! The envelope is written before the binding, so a power cut never leaves a binding without its config.

use std::path::Path;
use std::time::Instant;

use ipnet::Ipv4Net;
use machine_config::admission::Binding;
use machine_config::service::{CONFIG_READERS, Group};
use machine_config::{MachineConfig, redact};
use node_api::reply::ConfigChange;
use node_common::{files, paths};

use super::choice::{Accepted, Source};
use super::live::needs_reboot;
use super::trial::Trial;
use super::{ConfigAgentError, observe};
use crate::machine;
use crate::network::record::Record;
use crate::restart::{Changed, restart};

/// Agents that make the settings of a trial.
const TRIAL_READERS: [&str; 2] = ["kernel-settings", "network"];
/// Services that look up the interface of an address and its MTU only when they start.
const INTERFACE_USERS: [&str; 3] = ["flannel", "keepalived", "virtual-address"];

/// The config that the machine uses, and the newest one, which may need a reboot.
pub(super) struct Configs {
    pub running: MachineConfig,
    pub stored: MachineConfig,
    /// With the config on trial. Only the file without secrets has it, so the other file keeps the way back.
    trial: Option<(Trial, MachineConfig)>,
    source: Source,
    /// Each address with the index and MTU of its interface.
    interfaces: Vec<(Ipv4Net, u32, Option<u32>)>,
}

impl Configs {
    pub(super) fn of_this_boot(accepted: &Accepted) -> Result<Self, ConfigAgentError> {
        let (stored, source) = (accepted.config.clone(), accepted.source.clone());
        let mut configs =
            Self { running: stored.clone(), stored, trial: None, source, interfaces: Vec::new() };
        let Ok(running) = machine::load() else {
            store(accepted)?;
            configs.publish()?;
            return Ok(configs);
        };
        // This agent was restarted, perhaps in the middle of a change or a trial.
        configs.running = running;
        configs.follow_network()?;
        configs.end_trial()?;
        configs.activate(accepted)?;
        Ok(configs)
    }

    /// Also confirms a trial.
    pub(super) fn activate(&mut self, accepted: &Accepted) -> Result<(), ConfigAgentError> {
        store(accepted)?;
        self.stored = accepted.config.clone();
        if let Some((_, tried)) = self.trial.take() {
            self.running = tried;
            self.publish()?;
        }
        if self.needs_reboot().is_none() {
            (self.running, self.source) = (self.stored.clone(), accepted.source.clone());
            self.publish()?;
            // The pki agent then restarts services with changed files.
            restart_all(&CONFIG_READERS)?;
        }
        Ok(())
    }

    pub(super) fn trial(&self) -> Option<&Trial> {
        self.trial.as_ref().map(|(trial, _)| trial)
    }

    /// Calls `announce` while the old network still works.
    pub(super) fn begin_trial(
        &mut self,
        serial: u64,
        tried: MachineConfig,
        announce: impl FnOnce(ConfigChange),
    ) -> Result<(), ConfigAgentError> {
        self.publish_redacted(&tried)?;
        self.trial = Some((Trial::new(serial, Instant::now()), tried));
        announce(self.change(true));
        restart_all(&TRIAL_READERS)
    }

    /// Returns to the settings before the trial.
    pub(super) fn end_trial(&mut self) -> Result<(), ConfigAgentError> {
        self.trial = None;
        self.publish()?;
        restart_all(&TRIAL_READERS)
    }

    /// Notes the progress of a trial, and restarts services after their interface has changed.
    pub(super) fn follow_network(&mut self) -> Result<(), ConfigAgentError> {
        let Record { plans, complete: Some((network, mac)), .. } = Record::read() else { return Ok(()) };
        if let Some((trial, tried)) = &mut self.trial
            && (&network, &mac) == (&tried.network, &tried.header.mac)
        {
            trial.note_in_use(Instant::now());
        }
        let now = plans.iter().map(|(index, plan)| (plan.address, *index, plan.mtu)).collect();
        let before = std::mem::replace(&mut self.interfaces, now);
        match before.iter().all(|interface| self.interfaces.contains(interface)) {
            true => Ok(()),
            false => restart_all(&INTERFACE_USERS),
        }
    }

    fn needs_reboot(&self) -> Option<&'static str> {
        needs_reboot(&self.running, &self.stored)
    }

    /// The answer for the node API.
    pub(super) fn change(&self, changes: bool) -> ConfigChange {
        let left = self.trial().map(|trial| trial.left(Instant::now()));
        ConfigChange {
            serial: self.stored.header.serial,
            changes,
            reboot_because: self.needs_reboot().map(str::to_owned),
            confirm_within_ms: left.and_then(|left| left.as_millis().try_into().ok()),
        }
    }

    pub(super) fn describe(&self, source: &Source) -> String {
        let serial = self.stored.header.serial;
        match self.needs_reboot() {
            Some(why) => {
                format!("has stored {source}, serial {serial}: it applies from the next boot, because {why}")
            }
            None => format!("uses {source}, serial {serial}"),
        }
    }

    /// Writes the running config for the other agents, without settings that they do not know.
    fn publish(&self) -> Result<(), ConfigAgentError> {
        let text = toml::to_string(&self.running)?;
        files::replace_for(Some(Group::Config.number()), Path::new(paths::MACHINE), text.as_bytes(), 0o640)?;
        self.publish_redacted(&self.running)
    }

    fn publish_redacted(&self, config: &MachineConfig) -> Result<(), ConfigAgentError> {
        // The text is valid TOML, so this does not fail.
        let public = redact::redacted(&toml::to_string(config)?).unwrap_or_default();
        let text = format!("# from {}\n{public}", self.source.to_string().replace('\n', " "));
        files::replace(Path::new(paths::MACHINE_REDACTED), text.as_bytes(), 0o644)?;
        Ok(())
    }
}

fn restart_all(services: &[&str]) -> Result<(), ConfigAgentError> {
    let changed = |service: &&str| Changed { service: (*service).to_owned(), arguments: true };
    Ok(restart(&services.iter().map(changed).collect())?)
}

fn store(accepted: &Accepted) -> Result<(), ConfigAgentError> {
    files::replace(Path::new(paths::ACCEPTED), &accepted.envelope, 0o600)?;
    observe::bind(Path::new(paths::BINDING), &Binding::of(&accepted.config.header))
}
