//! Follows machines through a shutdown. Silence alone proves nothing: a cut cable looks the same.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use machine_config::shutdown::GRACE_MAX;
use node_api::Verb;
use node_api::reply::{Accepted, ShutdownState, Stage, Status};
use node_api::request::EndRequest;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout_at};

use crate::node::client::{Refused, is_unknown_verb};
use crate::node::fan_out::{self, Reply};
use crate::node::{ApiRequest, Target};

/// Longer than PID 1 waits for pods and services.
pub(crate) const STOPS_WITHIN: Duration = GRACE_MAX.saturating_add(Duration::from_secs(300));
const CONNECT_WITHIN: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(500);
/// A machine that stops its pods is busy, so it may miss some requests.
const LOST_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Serialize)]
pub struct Stopped {
    #[serde(flatten)]
    pub accepted: Accepted,
    /// None if the machine's version cannot report it.
    #[serde(flatten)]
    pub state: Option<ShutdownState>,
}

impl Stopped {
    pub fn describe(&self) -> String {
        match &self.state {
            None => "has shut down, or no longer answers: its version cannot confirm a shutdown".to_owned(),
            Some(state) if state.killed_pods.is_empty() => "has shut down".to_owned(),
            Some(state) => format!(
                "has shut down, and killed pods that did not stop in time: {}",
                state.killed_pods.join(", ").replace(char::is_control, " ")
            ),
        }
    }
}

#[derive(Debug)]
struct Observed {
    stopped: Stopped,
    answered: Instant,
    misses: u32,
}

impl Observed {
    fn is_unconfirmed(&self) -> bool {
        self.stopped.state.as_ref().is_some_and(|state| !state.synced)
    }

    fn is_over(&self) -> bool {
        self.misses >= 2 && (!self.is_unconfirmed() || self.answered.elapsed() > LOST_AFTER)
    }

    fn note(&mut self, answers: bool) {
        (self.answered, self.misses) =
            if answers { (Instant::now(), 0) } else { (self.answered, self.misses + 1) };
    }

    fn outcome(self) -> Result<Stopped> {
        match (self.is_unconfirmed(), self.is_over()) {
            (true, true) => bail!("it stopped answering before it confirmed that its disks are synced"),
            (false, is_over) if is_over || self.stopped.state.is_some() => Ok(self.stopped),
            _ => bail!("it is still shutting down"),
        }
    }
}

/// The machines that have got the order.
#[derive(Debug)]
pub(crate) struct Stopping<'a> {
    cluster: &'a Target,
    order: ApiRequest,
    /// Also ends the machine's wait for its observer.
    hurry: ApiRequest,
    machines: BTreeMap<String, Result<Observed>>,
}

impl<'a> Stopping<'a> {
    /// `order` shuts a machine down, reboots or resets it.
    pub(crate) fn new(cluster: &'a Target, order: ApiRequest) -> Result<Self> {
        let verb = if order.verb == Verb::Shutdown { Verb::Shutdown } else { Verb::Reboot };
        let hurry = ApiRequest::new(verb).with_body(&EndRequest { now: true, ..EndRequest::default() })?;
        Ok(Self { cluster, order, hurry, machines: BTreeMap::new() })
    }

    pub(crate) async fn begin(&mut self, group: &Target) {
        // From now on, the machines wait for this command at the end of their shutdown.
        let states = states(group).await;
        let replies = fan_out::send(&group.within(CONNECT_WITHIN), &self.order).all().await;
        for ((machine, reply), (_, state)) in replies.into_iter().zip(states) {
            let state = (!state.as_ref().is_err_and(is_unknown_verb)).then(ShutdownState::default);
            let observed = |accepted| Observed {
                stopped: Stopped { accepted, state },
                answered: Instant::now(),
                misses: 0,
            };
            self.machines.insert(machine.name, reply.map(observed));
        }
    }

    /// Returns the machines that are not off at the deadline.
    pub(crate) async fn wait(&mut self, deadline: Instant) -> Target {
        let polls = async {
            while !self.select(|_| true).machines.is_empty() {
                sleep(POLL).await;
                self.poll().await;
            }
        };
        // The result names the late ones.
        let _ = timeout_at(deadline, polls).await;
        self.select(|_| true)
    }

    /// Kills the pods and services that still run. A lost request shows in the outcome.
    pub(crate) async fn hurry(&self, group: &Target) {
        fan_out::send::<Accepted>(&group.within(CONNECT_WITHIN), &self.hurry).all().await;
    }

    async fn poll(&mut self) {
        let (mut confirmed, others) = (self.select(|_| false), self.select(|it| !it.is_unconfirmed()));
        for (machine, reply) in states(&self.select(Observed::is_unconfirmed)).await {
            let Some(Ok(observed)) = self.machines.get_mut(&machine.name) else { continue };
            observed.note(reply.as_ref().is_ok_and(|state| state.begun));
            if let Some(state) = reply.ok().filter(|state| state.synced) {
                observed.stopped.state = Some(state);
                confirmed.machines.push(machine);
            }
        }
        self.hurry(&confirmed).await;
        for (machine, reply) in
            fan_out::send(&others.within(CONNECT_WITHIN), &ApiRequest::new(Verb::Status)).all().await
        {
            if let Some(Ok(observed)) = self.machines.get_mut(&machine.name) {
                observed.note(!has_gone_down(&reply));
            }
        }
    }

    fn select(&self, is_wanted: impl Fn(&Observed) -> bool) -> Target {
        let mut target = self.cluster.clone();
        target.machines.retain(|machine| {
            matches!(self.machines.get(&machine.name), Some(Ok(it)) if !it.is_over() && is_wanted(it))
        });
        target
    }

    pub(crate) fn outcome(&mut self, machine: &str) -> Result<Stopped> {
        self.machines.remove(machine).ok_or_else(|| anyhow!("it has got no order"))??.outcome()
    }
}

async fn states(group: &Target) -> Vec<Reply<ShutdownState>> {
    fan_out::send(&group.within(CONNECT_WITHIN), &ApiRequest::new(Verb::ShutdownState)).all().await
}

/// After a reboot, the machine may be back before the next poll.
fn has_gone_down(reply: &Result<Status>) -> bool {
    match reply {
        Ok(status) => matches!(status.stage, Stage::Booting | Stage::Up),
        Err(error) => !error.is::<Refused>(),
    }
}
