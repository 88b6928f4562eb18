//! Stores configs, and gives them to the other agents.
//!
//! The envelope is written before the binding, so a power cut never leaves a binding without its config.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use machine_config::admission::Binding;
use machine_config::service::{CONFIG_READERS, Group};
use machine_config::{MachineConfig, redact};
use net::network::record::Record;
use node_api::reply::{ConfigChange, ConfigTrial, TrialPhase};
use node_common::notify::Notifier;
use node_common::{files, paths};
use runtime::health;
use runtime::machine;
use runtime::restart::{Changed, restart};

use super::choice::{Accepted, Source};
use super::live::needs_reboot;
use super::network_trial::NetworkTrial;
use super::trial::{self, Step, Trial};
use super::verdict::Baseline;
use super::{ConfigAgentError, early, observe, record};

const KERNEL_SETTINGS: &str = "kernel-settings";
/// Agents that make the settings of a network trial.
/// The firewall admits router advertisements only on machines with IPv6.
const NETWORK_READERS: [&str; 3] = ["firewall", KERNEL_SETTINGS, "network"];
/// Services that look up the interface of an address and its MTU only when they start.
const INTERFACE_USERS: [&str; 3] = ["flannel", "keepalived", "virtual-address"];
/// They restart after a change of sysctls. Otherwise a limit that is too low would show at the next boot of all machines.
const SYSCTL_USERS: [&str; 2] = ["containerd", "kubelet"];
/// A request of the node API is waiting.
const SYSCTLS_WITHIN: Duration = Duration::from_secs(3);
const SYSCTLS_POLL: Duration = Duration::from_millis(50);

/// The config that the machine uses, and the newest one that it has kept, which may need a reboot.
pub(super) struct Configs {
    pub running: MachineConfig,
    pub stored: MachineConfig,
    /// Only the file without secrets has the tried settings, so the other file keeps the way back.
    network_trial: Option<(NetworkTrial, MachineConfig, Baseline)>,
    trial: Option<Trial>,
    source: Source,
    /// Each address with the index and MTU of its interface.
    interfaces: Vec<(IpNet, u32, Option<u32>)>,
}

impl Configs {
    pub(super) fn of_this_boot(accepted: &Accepted) -> Result<Self, ConfigAgentError> {
        let (stored, source) = (accepted.config.clone(), accepted.source.clone());
        let (running, serial) = (stored.clone(), stored.header.serial);
        let mut configs =
            Self { running, stored, network_trial: None, trial: None, source, interfaces: Vec::new() };
        store(accepted)?;
        match record::load().filter(|trial| trial.serial > serial) {
            Some(trial) => record::publish(&trial)?,
            None => record::remove()?,
        }
        let Ok(running) = machine::load_published() else {
            configs.publish()?;
            return Ok(configs);
        };
        // This agent was restarted, perhaps in the middle of a change or a trial.
        let waits_for_reboot =
            running.header.serial < serial && needs_reboot(&running, &accepted.config).is_some();
        let next = if waits_for_reboot { running.clone() } else { accepted.config.clone() };
        configs.running = running;
        configs.follow_network()?;
        configs.switch(next, accepted.source.clone())?;
        Ok(configs)
    }

    /// Begins the trial of a config, or stores one that needs a reboot. Also confirms a network trial.
    pub(super) fn activate(&mut self, accepted: Accepted) -> Result<(), ConfigAgentError> {
        let (before, source) = (self.running.clone(), self.source.clone());
        let mut baseline = None;
        if let Some((_, tried, earlier)) = self.network_trial.take() {
            (self.running, baseline) = (tried, Some(earlier));
            self.publish()?;
        }
        if needs_reboot(&self.running, &accepted.config).is_some() {
            return self.keep(&accepted);
        }
        let (before, baseline) = match (self.trial.take(), baseline) {
            // A newer config replaces the one on trial, and has the same way back.
            (Some(earlier), _) => (earlier.before.clone(), earlier.baseline()),
            (None, Some(baseline)) => ((before, source), baseline),
            (None, None) => {
                let baseline = trial::baseline(&before, &accepted.config)?;
                ((before, source), baseline)
            }
        };
        let (config, source) = (accepted.config.clone(), accepted.source.clone());
        self.trial = Some(Trial::begin(accepted, before, baseline)?);
        self.switch(config, source)
    }

    /// Keeps the config on trial or rolls it back, as soon as the machine's health decides.
    pub(super) fn follow_trial(&mut self, notifier: &mut Notifier) -> Result<(), ConfigAgentError> {
        let Some(mut trial) = self.trial.take() else { return Ok(()) };
        match trial.advance()? {
            Step::Wait => {}
            Step::Keep => {
                self.keep(&trial.tried)?;
                notifier.status(&self.describe(&trial.tried.source));
                return Ok(());
            }
            Step::RollBack => {
                notifier.problem(&trial::problem(&trial.state));
                let (config, source) = trial.before.clone();
                self.switch(config, source)?;
            }
            // Some sysctls stop the agent that would undo them.
            Step::End { is_healthy: false }
                if trial.tried.config.system.sysctls != self.running.system.sysctls =>
            {
                let reason = format!("undoing the sysctls of config {}", trial.state.serial);
                // This agent may not be able to start again.
                match health::reboot(reason) {
                    Ok(()) => return Ok(()),
                    Err(why) => notifier.problem(&format!("rebooting to undo sysctls: {why}")),
                }
            }
            Step::End { .. } => {
                return Ok(record::publish(&ConfigTrial { phase: TrialPhase::RolledBack, ..trial.state })?);
            }
        }
        self.trial = Some(trial);
        Ok(())
    }

    fn keep(&mut self, accepted: &Accepted) -> Result<(), ConfigAgentError> {
        store(accepted)?;
        self.stored = accepted.config.clone();
        Ok(record::remove()?)
    }

    /// Makes the services use a config.
    fn switch(&mut self, config: MachineConfig, source: Source) -> Result<(), ConfigAgentError> {
        let changes_sysctls = self.running.system.sysctls != config.system.sysctls;
        (self.running, self.source) = (config, source);
        self.publish()?;
        // The pki agent then restarts services with changed files.
        let mut services = CONFIG_READERS.to_vec();
        if changes_sysctls {
            set_sysctls()?;
            services.retain(|service| *service != KERNEL_SETTINGS);
            services.extend(SYSCTL_USERS);
        }
        restart_all(&services)
    }

    pub(super) fn trial(&self) -> Option<&Trial> {
        self.trial.as_ref()
    }

    pub(super) fn network_trial(&self) -> Option<&NetworkTrial> {
        self.network_trial.as_ref().map(|(trial, ..)| trial)
    }

    /// Tries the network settings of `next`, which `tried` has. Calls `announce` while the old network still works.
    pub(super) fn begin_network_trial(
        &mut self,
        next: &MachineConfig,
        tried: MachineConfig,
        announce: impl FnOnce(ConfigChange),
    ) -> Result<(), ConfigAgentError> {
        let baseline = trial::baseline(&self.running, next)?;
        self.publish_redacted(&tried)?;
        self.network_trial = Some((NetworkTrial::new(next.header.serial, Instant::now()), tried, baseline));
        announce(self.change(true));
        restart_all(&NETWORK_READERS)
    }

    /// Returns to the settings before the network trial.
    pub(super) fn end_network_trial(&mut self) -> Result<(), ConfigAgentError> {
        self.network_trial = None;
        self.publish()?;
        restart_all(&NETWORK_READERS)
    }

    /// Notes the progress of a network trial, and restarts services after their interface has changed.
    pub(super) fn follow_network(&mut self) -> Result<(), ConfigAgentError> {
        let Record { plans, complete: Some((network, mac)), .. } = Record::read() else { return Ok(()) };
        if let Some((trial, tried, _)) = &mut self.network_trial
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

    fn newest(&self) -> &MachineConfig {
        let on_trial = self.trial().filter(|trial| trial.state.phase == TrialPhase::Trial);
        on_trial.map_or(&self.stored, |trial| &trial.tried.config)
    }

    fn needs_reboot(&self) -> Option<&'static str> {
        needs_reboot(&self.running, self.newest())
    }

    /// The answer for the node API.
    pub(super) fn change(&self, changes: bool) -> ConfigChange {
        let left = self.network_trial().map(|trial| trial.left(Instant::now()));
        ConfigChange {
            serial: self.newest().header.serial,
            changes,
            reboot_because: self.needs_reboot().map(str::to_owned),
            confirm_within_ms: left.and_then(|left| left.as_millis().try_into().ok()),
        }
    }

    pub(super) fn describe(&self, source: &Source) -> String {
        let serial = self.newest().header.serial;
        match self.needs_reboot() {
            Some(why) => {
                format!("has stored {source}, serial {serial}: it applies from the next boot, because {why}")
            }
            None if self.trial.is_some() => format!("tries {source}, serial {serial}"),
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

fn set_sysctls() -> Result<(), ConfigAgentError> {
    restart_all(&[KERNEL_SETTINGS])?;
    let started = Instant::now();
    let is_busy = |services: Vec<_>| health::waiting(&services).iter().any(|name| name == KERNEL_SETTINGS);
    while health::services().is_ok_and(is_busy) && started.elapsed() < SYSCTLS_WITHIN {
        thread::sleep(SYSCTLS_POLL);
    }
    Ok(())
}

fn restart_all(services: &[&str]) -> Result<(), ConfigAgentError> {
    let changed = |service: &&str| Changed { service: (*service).to_owned(), arguments: true };
    Ok(restart(&services.iter().map(changed).collect())?)
}

fn store(accepted: &Accepted) -> Result<(), ConfigAgentError> {
    files::replace(Path::new(paths::ACCEPTED), &accepted.envelope, 0o600)?;
    observe::bind(Path::new(paths::BINDING), &Binding::of(&accepted.config.header))?;
    Ok(early::store(&accepted.config)?)
}
