//! Gives a machine its latest config, and waits until its services run with it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use machine_config::service::CONFIG_READERS;
use node_api::Verb;
use node_api::reply::{ConfigChange, ConfigTrial, Etcd, Services, Status, TrialPhase};
use progress::{Amount, Outcome, Progress};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::engine::Failure;
use crate::node::CONNECT_TIMEOUT;
use crate::node::{ApiRequest, Connection, Machine, Target};

/// For services to start with a new config.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// For a trial, a rollback, and the reboot that a rollback of sysctls may need.
const TRIAL_TIMEOUT: Duration = Duration::from_mins(15);
/// For a machine to answer again after it has undone network settings.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(500);

/// A machine was not healthy with a config, and runs the one before.
#[derive(Debug)]
pub struct RolledBack(ConfigTrial);

impl fmt::Display for RolledBack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ConfigTrial { serial, reason, log, .. } = &self.0;
        write!(f, "has rolled config {serial} back: {reason}")?;
        log.iter().try_for_each(|line| write!(f, "\n  {}", line.replace(char::is_control, " ")))
    }
}

impl std::error::Error for RolledBack {}

/// Sends the signed config in `envelope`. Returns what the machine does with it.
pub async fn configure(
    target: &Target,
    machine: &Machine,
    envelope: String,
    progress: &Progress,
) -> Result<String, Failure> {
    let mut connection = Connection::open(target, machine).await.map_err(Failure::NoAnswer)?;
    let before = starts(&mut connection).await.map_err(Failure::NoAnswer)?;
    let had_quorum = before.contains_key("etcd") && has_quorum(&mut connection).await;
    // Older machines use new network settings from their next boot.
    let verb = if connection.knows(Verb::TryConfig).await? { Verb::TryConfig } else { Verb::Configure };
    let request = ApiRequest::new(verb).with_text(envelope);
    let mut change: ConfigChange = connection.document(&request).await?;
    if let Some(left) = change.confirm_within_ms.map(Duration::from_millis) {
        let task = progress.task("confirm", &format!("the new network of {}", machine.name), Amount::Unknown);
        change = confirm(target, machine, &request, had_quorum, Instant::now() + left).await?;
        task.finish(Outcome::Done(String::new()));
    }
    let serial = change.serial;
    if let Some(why) = change.reboot_because {
        return Ok(format!("has stored config {serial}: reboot it to use the config, because {why}"));
    }
    // Also without a change: an earlier run may have been interrupted here.
    let after = settle(target, machine, serial, progress).await?;
    let is_restarted = |(name, starts): &(String, u32)| {
        !CONFIG_READERS.contains(&name.as_str()) && before.get(name).is_some_and(|before| before < starts)
    };
    let restarted: Vec<String> = after.into_iter().filter(is_restarted).map(|(name, _)| name).collect();
    Ok(match (change.changes, restarted.is_empty()) {
        (false, _) => has_already(serial),
        (true, true) => format!("uses config {serial}"),
        (true, false) => format!("uses config {serial}, restarted {}", restarted.join(", ")),
    })
}

/// Repeats the request over the machine's new network, until the machine has stored the config or the trial has ended.
async fn confirm(
    target: &Target,
    machine: &Machine,
    request: &ApiRequest,
    had_quorum: bool,
    end: Instant,
) -> Result<ConfigChange> {
    let attempt = async || {
        let mut connection = Connection::open(target, machine).await?;
        ensure!(!had_quorum || has_quorum(&mut connection).await, "its etcd member has lost the others");
        let change: ConfigChange = connection.document(request).await?;
        ensure!(change.confirm_within_ms.is_none(), "it has not found its NIC or address");
        Ok(ConfigChange { changes: true, ..change })
    };
    let mut why = anyhow!("no time was left");
    // A request after the end would begin another trial.
    while Instant::now() + CONNECT_TIMEOUT + 2 * POLL < end {
        sleep(POLL).await;
        why = match timeout(CONNECT_TIMEOUT, attempt()).await {
            Ok(Ok(change)) => return Ok(change),
            Ok(Err(error)) => error,
            Err(_) => anyhow!("no answer"),
        };
    }
    sleep_until(end + 4 * POLL).await;
    while Connection::open(target, machine).await.is_err() {
        ensure!(
            Instant::now() < end + RETURN_TIMEOUT,
            "the new network settings do not work ({why:#}), and it does not answer with the old ones: see its console"
        );
        sleep(POLL).await;
    }
    bail!(
        "the new network settings do not work ({why:#}), so it has returned to the old ones: correct cluster.toml"
    )
}

async fn has_quorum(connection: &mut Connection) -> bool {
    let etcd = connection.document::<Etcd>(&ApiRequest::new(Verb::Etcd)).await;
    etcd.is_ok_and(|etcd| etcd.member.is_some_and(|member| member.has_leader))
}

/// Describes a machine that needs no change.
pub fn has_already(serial: u64) -> String {
    format!("has config {serial} already")
}

/// How often each service has started.
async fn starts(connection: &mut Connection) -> Result<BTreeMap<String, u32>> {
    let reply: Services = connection.document(&ApiRequest::new(Verb::Services)).await?;
    Ok(reply.services.into_iter().map(|service| (service.name, service.starts)).collect())
}

/// Waits until the machine has kept the config or rolled it back, and all its services are ready.
async fn settle(
    target: &Target,
    machine: &Machine,
    serial: u64,
    progress: &Progress,
) -> Result<BTreeMap<String, u32>> {
    let task = progress.detail("try", &format!("config {serial} on {}", machine.name), Amount::Unknown);
    let (started, mut trial) = (Instant::now(), None);
    loop {
        // A new connection each time, because the node API itself may restart.
        let attempt = async {
            let mut connection = Connection::open(target, machine).await?;
            let status: Status = connection.document(&ApiRequest::new(Verb::Status)).await?;
            trial = status.config_trial.filter(|trial| trial.serial == serial);
            match &trial {
                Some(ConfigTrial { phase: TrialPhase::Trial, reason, .. }) => bail!("on trial: {reason}"),
                Some(ConfigTrial { phase: TrialPhase::RollingBack, reason, .. }) => {
                    bail!("rolling back: {reason}")
                }
                Some(_) => {}
                None => {
                    let running = status.config_serial.unwrap_or_default();
                    ensure!(running == serial, "it still uses config {running}");
                }
            }
            ensure!(status.waiting_for.is_empty(), "waiting for {}", status.waiting_for.join(", "));
            starts(&mut connection).await
        };
        let outcome = attempt.await;
        let is_open = trial.as_ref().is_some_and(|trial| trial.phase != TrialPhase::RolledBack);
        let limit = if is_open { TRIAL_TIMEOUT } else { SETTLE_TIMEOUT };
        match (outcome, trial.clone().filter(|trial| trial.phase != TrialPhase::Trial)) {
            (Err(error), _) if started.elapsed() < limit => task.message(&format!("{error:#}")),
            (Ok(_), Some(failed)) => bail!(RolledBack(failed)),
            (Err(error), Some(failed)) => {
                return Err(anyhow!(RolledBack(failed)).context(format!("not healthy yet ({error:#})")));
            }
            (Err(error), None) => {
                return Err(
                    error.context(format!("not healthy with config {serial} after {} s", limit.as_secs()))
                );
            }
            (Ok(starts), None) => {
                task.finish(Outcome::Done(String::new()));
                return Ok(starts);
            }
        }
        sleep(POLL).await;
    }
}
