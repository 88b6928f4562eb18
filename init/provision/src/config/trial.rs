//! The trial of a config. The machine stores the config only after it has been healthy with it, so a power cut is a
//! rollback, too.

use std::time::Duration;

use machine_config::MachineConfig;
use node_api::reply::{ConfigTrial, TrialPhase};
use node_common::control::message::ServiceView;
use runtime::health;

use super::choice::{Accepted, Source};
use super::live::proof;
use super::verdict::{Baseline, Judge, Proof, Verdict};
use super::{ConfigAgentError, errors, record};

/// Services with errors in the report of a rollback.
const SERVICES_MAX: usize = 3;

#[derive(Debug)]
pub(super) struct Trial {
    pub tried: Accepted,
    /// The last good config.
    pub before: (MachineConfig, Source),
    pub state: ConfigTrial,
    judge: Judge,
    began: Duration,
}

/// The step that the machine takes after a reading of its health.
#[derive(Debug)]
pub(super) enum Step {
    Wait,
    Keep,
    RollBack,
    /// The rollback has ended.
    End {
        is_healthy: bool,
    },
}

/// The health before `next` replaces `running`.
pub(super) fn baseline(running: &MachineConfig, next: &MachineConfig) -> Result<Baseline, ConfigAgentError> {
    // Nodes reach a new endpoint only after load balancers and control planes have their configs.
    let is_node_ready = proof(running, next) != Proof::Ready
        && running.cluster.endpoint == next.cluster.endpoint
        && health::is_node_ready(running.header.machine.as_str());
    let services = health::services().map_err(ConfigAgentError::Health)?;
    Ok(Baseline::new(health::uptime(), &services, is_node_ready))
}

impl Trial {
    /// Call it before services restart.
    pub(super) fn begin(
        tried: Accepted,
        before: (MachineConfig, Source),
        baseline: Baseline,
    ) -> Result<Self, ConfigAgentError> {
        let (serial, reason) = (tried.config.header.serial, "restarting services".to_owned());
        let state = ConfigTrial { serial, phase: TrialPhase::Trial, reason, log: Vec::new() };
        record::store(&state)?;
        record::publish(&state)?;
        let judge = judge(baseline, proof(&before.0, &tried.config))?;
        Ok(Self { tried, before, state, judge, began: health::uptime() })
    }

    pub(super) fn baseline(&self) -> Baseline {
        self.judge.baseline.clone()
    }

    pub(super) fn advance(&mut self) -> Result<Step, ConfigAgentError> {
        // PID 1 does not answer while it recovers from a crash. During a shutdown, no service is wanted.
        let Some(services) = health::services().ok().filter(|services| !services.is_empty()) else {
            return Ok(Step::Wait);
        };
        let check_node = || health::check_node(self.tried.config.header.machine.as_str(), &services);
        let step = match (self.state.phase, self.judge.judge(health::uptime(), &services, check_node)) {
            (TrialPhase::Trial, Verdict::Healthy) => return Ok(Step::Keep),
            (TrialPhase::Trial, Verdict::Undecided(reason)) => {
                self.state.reason = reason;
                Step::Wait
            }
            (TrialPhase::Trial, Verdict::Unhealthy { reason, services: failed }) => {
                let log = services
                    .iter()
                    .filter(|it| failed.contains(&it.name))
                    .take(SERVICES_MAX)
                    .flat_map(|service| self.errors(service))
                    .collect();
                self.state = ConfigTrial { phase: TrialPhase::RollingBack, reason, log, ..self.state };
                // The rollback matters more than its record, for example with a full disk.
                if let Err(error) = record::store(&self.state) {
                    tracing::warn!(%error, "storing the reason of a rollback");
                }
                self.judge = judge(self.baseline(), Proof::Steady)?;
                Step::RollBack
            }
            (_, Verdict::Undecided(_)) => Step::Wait,
            (_, verdict) => return Ok(Step::End { is_healthy: verdict == Verdict::Healthy }),
        };
        record::publish(&self.state)?;
        Ok(step)
    }

    fn errors(&self, service: &ServiceView) -> Vec<String> {
        let mut lines = errors::since(&service.name, self.began);
        // A program that PID 1 cannot start logs nothing.
        lines.extend(service.last_end.clone().filter(|_| !health::is_ready(service)));
        lines.iter().map(|line| format!("{}: {line}", service.name)).collect()
    }
}

fn judge(baseline: Baseline, proof: Proof) -> Result<Judge, ConfigAgentError> {
    Ok(Judge::new(health::uptime(), &health::services().map_err(ConfigAgentError::Health)?, baseline, proof))
}

/// The alarm after a rollback.
pub(super) fn problem(trial: &ConfigTrial) -> String {
    let first = trial.log.first().map(|line| format!("; {line}")).unwrap_or_default();
    format!("has rolled config {} back: {}{first}", trial.serial, trial.reason)
}
