//! Waits for a config, stores it, and then activates newer ones from disks, the network and the node API.

use std::path::Path;
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use machine_config::admission::MachineContext;
use machine_config::machine::Header;
use node_api::reply::TrialPhase;
use node_common::image::Image;
use node_common::notify::Notifier;
use node_common::paths;

use super::ConfigAgentError;
use super::choice::{Accepted, Candidate, Choice, Source, choose, problem};
use super::configs::Configs;
use super::live::{needs_reboot, on_trial};
use super::offer::{self, Offer};
use super::{early, member, observe, record, trial};

/// Poll interval while there is no config.
const FIRST_POLL: Duration = Duration::from_secs(2);
/// Poll interval for newer configs.
const UPDATE_POLL: Duration = Duration::from_secs(10);

/// Poll interval for the state of the network.
const NETWORK_POLL: Duration = Duration::from_secs(1);
/// Poll interval for the health during a trial.
const TRIAL_POLL: Duration = Duration::from_millis(250);
/// For an answer to leave the machine before its network changes.
const ANSWER_DELAY: Duration = Duration::from_millis(500);

/// Runs the agent until an error occurs.
pub fn run() -> Result<(), ConfigAgentError> {
    let mut notifier = Notifier::from_environment();
    let outcome = serve(&mut notifier);
    if let Err(error) = &outcome {
        notifier.problem(&error.to_string());
    }
    outcome
}

fn serve(notifier: &mut Notifier) -> Result<(), ConfigAgentError> {
    let image = Image::load(Path::new(paths::IMAGE))?;
    let trusted = observe::trusted_keys(Path::new(paths::TRUSTED_KEYS))?;
    let look = |candidates: Vec<Candidate>| -> Result<(Choice, Option<String>), ConfigAgentError> {
        let machine = MachineContext {
            role: image.role.clone(),
            macs: observe::macs(Path::new("/sys/class/net")),
            bound_to: observe::binding(Path::new(paths::BINDING))?,
            // Without a battery the clock starts in 1970.
            now: Timestamp::now().max(image.built),
            clock_is_synchronised: node_sys::clock::is_synchronised(),
        };
        let stored = Vec::from_iter(observe::in_file(Path::new(paths::ACCEPTED), Source::Stored));
        let mut choice = choose([candidates, stored.clone()].concat(), &trusted, &machine);
        let failed = record::load();
        // Only an operator starts a second trial of a config.
        let has_failed = |accepted: &Accepted| {
            !matches!(accepted.source, Source::Stored | Source::NodeApi)
                && failed.as_ref().is_some_and(|trial| trial.serial == accepted.config.header.serial)
        };
        if choice.accepted.as_ref().is_some_and(has_failed) {
            choice = choose(stored, &trusted, &machine);
        }
        if let Some(accepted) = &mut choice.accepted {
            member::personalise(&mut accepted.config, Path::new(paths::MEMBER_IDENTITY))
                .map_err(|error| ConfigAgentError::Identity(error.to_string()))?;
        }
        let serial = choice.accepted.as_ref().map(|accepted| accepted.config.header.serial);
        let rollback = failed.filter(|trial| Some(trial.serial) > serial).as_ref().map(trial::problem);
        let problem = problem(&choice, machine.now).or(rollback);
        Ok((choice, problem))
    };
    // After a restart of this agent, a newer config on a disk must wait for its trial.
    let mut is_restarted = Path::new(paths::MACHINE).exists();
    let (accepted, reported) = loop {
        let offered = if std::mem::take(&mut is_restarted) { Vec::new() } else { observe::offered() };
        let (choice, problem) = look(offered)?;
        for (source, reason) in choice.refused.iter().filter(|(_, reason)| reason.is_superseded()) {
            notifier.status(&format!("{source} is not used: {reason}"));
        }
        if let Some(accepted) = choice.accepted {
            break (accepted, problem);
        }
        if let Some(problem) = &problem {
            notifier.problem(problem);
        }
        thread::sleep(FIRST_POLL);
    };
    early::encrypt_first(&accepted.config, notifier)?;
    let mut configs = Configs::of_this_boot(&accepted)?;
    let Header { machine, pool, cluster, serial, expires, .. } = &configs.stored.header;
    let place = pool.as_ref().map_or(configs.running.network.address.joined(), |pool| format!("pool {pool}"));
    tracing::info!(serial, source = %accepted.source, %expires, "config accepted");
    notifier.status(&format!("is {machine} of cluster {cluster}, {place}"));
    let offers = offer::listen()?;
    notifier.ready();
    // Readiness clears earlier problems.
    if let Some(problem) = &reported {
        notifier.problem(problem);
    }
    watch(notifier, &mut configs, &offers, reported, look)
}

/// Activates newer configs as they appear on disks or come from the node API.
fn watch(
    notifier: &mut Notifier,
    configs: &mut Configs,
    offers: &Receiver<Offer>,
    mut reported: Option<String>,
    look: impl Fn(Vec<Candidate>) -> Result<(Choice, Option<String>), ConfigAgentError>,
) -> Result<(), ConfigAgentError> {
    let mut searched = Instant::now();
    loop {
        let offer =
            offers.recv_timeout(if configs.trial().is_some() { TRIAL_POLL } else { NETWORK_POLL }).ok();
        configs.follow_network()?;
        if let Some(trial) = configs.network_trial().filter(|trial| trial.left(Instant::now()).is_zero()) {
            let serial = trial.serial;
            configs.end_network_trial()?;
            notifier.problem(&format!(
                "has undone the network settings of config {serial}, which were not confirmed: correct them in \
                 cluster.toml, and run slipway cluster apply"
            ));
        }
        if let Some(offer) = offer {
            // Without the configs on disks, so that the operator sees why this one is refused.
            let (choice, _) =
                look(vec![Candidate { source: Source::NodeApi, bytes: Ok(offer.envelope.clone()) }])?;
            answer(notifier, configs, offer, choice)?;
        } else if configs.trial().is_some() {
            configs.follow_trial(notifier)?;
        } else if configs.network_trial().is_none() && searched.elapsed() >= UPDATE_POLL {
            searched = Instant::now();
            let (choice, problem) = look(observe::offered())?;
            if let Some(problem) = problem.as_deref().filter(|problem| reported.as_deref() != Some(problem)) {
                notifier.problem(problem);
            }
            reported = problem;
            if let Some(accepted) = newer(choice, configs) {
                activate(notifier, configs, accepted)?;
            }
        }
    }
}

fn activate(
    notifier: &mut Notifier,
    configs: &mut Configs,
    accepted: Accepted,
) -> Result<(), ConfigAgentError> {
    let source = accepted.source.clone();
    configs.activate(accepted)?;
    notifier.status(&configs.describe(&source));
    Ok(())
}

fn newer(choice: Choice, configs: &Configs) -> Option<Accepted> {
    choice.accepted.filter(|accepted| accepted.config.header.serial > configs.stored.header.serial)
}

/// Refuses, tries or activates a config from the node API.
fn answer(
    notifier: &mut Notifier,
    configs: &mut Configs,
    offer: Offer,
    choice: Choice,
) -> Result<(), ConfigAgentError> {
    if let Some((_, reason)) = choice.refused.iter().find(|(source, _)| *source == Source::NodeApi) {
        offer.answer(&Err(reason.to_string()));
        return Ok(());
    }
    let Some(accepted) = newer(choice, configs) else {
        offer.answer(&Ok(configs.change(false)));
        return Ok(());
    };
    if let Err(reason) = disk::check_change(&configs.running, &accepted.config) {
        offer.answer(&Err(reason));
        return Ok(());
    }
    let serial = accepted.config.header.serial;
    let network = on_trial(&configs.running, &accepted.config).filter(|_| offer.is_trial);
    if let Some(trial) = configs.trial() {
        if trial.state.phase == TrialPhase::Trial && trial.tried.payload == accepted.payload {
            offer.answer(&Ok(configs.change(true)));
            return Ok(());
        }
        let tried = trial.state.serial;
        if serial <= tried || network.is_some() || needs_reboot(&configs.running, &accepted.config).is_some()
        {
            offer.answer(&Err(format!(
                "the trial of config {tried} has not ended: send this one again in a minute"
            )));
            return Ok(());
        }
    }
    match (configs.network_trial(), network) {
        (Some(trial), _) if trial.serial != serial || !offer.is_trial => offer.answer(&Err(format!(
            "the machine tries the network settings of config {}: send this one again in a minute",
            trial.serial
        ))),
        (Some(trial), _) if !trial.can_be_confirmed(Instant::now()) => {
            offer.answer(&Ok(configs.change(true)))
        }
        (None, Some(tried)) => {
            notifier.status(&format!("tries the network settings of config {serial}"));
            configs.begin_network_trial(&accepted.config, tried, |change| {
                offer.answer(&Ok(change));
                thread::sleep(ANSWER_DELAY);
            })?;
        }
        _ => {
            let outcome = activate(notifier, configs, accepted);
            offer.answer(&outcome.as_ref().map(|()| configs.change(true)).map_err(ToString::to_string));
            // The next start of this agent returns to the stored config.
            outcome?;
        }
    }
    Ok(())
}
