//! Switches a whole cluster off, so that power alone starts it again. No Node is cordoned, and no service stays stopped.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use machine_config::Part;
use node_api::Verb;
use node_api::reply::{Accepted, Stage, Status};
use node_api::request::EndRequest;
use progress::{Amount, Outcome};
use tokio::time::{Instant, sleep, timeout_at};

use super::fleet::Fleet;
use crate::node::client::Refused;
use crate::node::fan_out::{self, Reply};
use crate::node::{ApiRequest, Target};

/// Each part needs the later ones while it stops. The number is the share of the time, in percent, at which it must be off.
const ORDER: [(Part, u32); 4] =
    [(Part::Worker, 55), (Part::ControlPlane, 80), (Part::Etcd, 88), (Part::Lb, 92)];
const SNAPSHOT: &str = "before-shutdown.db";
const SNAPSHOT_SHARE: u32 = 15;
/// Longer than PID 1 waits for pods and services.
const GROUP_WITHIN: Duration = Duration::from_secs(300);
const CONNECT_WITHIN: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct Shutdown<'a> {
    fleet: &'a Fleet,
    end: EndRequest,
    within: Option<Duration>,
    started: Instant,
}

impl<'a> Shutdown<'a> {
    /// `within` is the time that a UPS leaves. No problem stops the shutdown then.
    pub fn new(fleet: &'a Fleet, end: EndRequest, within: Option<Duration>) -> Self {
        Self { fleet, end, within, started: Instant::now() }
    }

    fn deadline(&self, percent: u32) -> Instant {
        self.within
            .map_or_else(|| Instant::now() + GROUP_WITHIN, |within| self.started + within * percent / 100)
    }

    /// A failure is only a note, because etcd keeps its data.
    pub async fn save_snapshot(&self, directory: &Path) {
        let saving = timeout_at(self.deadline(SNAPSHOT_SHARE), self.fleet.save_snapshot(directory, SNAPSHOT));
        if let Err(error) = saving.await.context("there is no time for it").flatten() {
            self.fleet.progress.note(&format!("continuing without a snapshot: {error:#}"));
        }
    }

    /// `verb` is a shutdown or a reboot. Returns an error for each machine that did not get the order, or still answers.
    pub async fn run(&self, verb: Verb) -> Result<Vec<Reply<Accepted>>> {
        let (mut replies, mut late) = (Vec::new(), Vec::new());
        for (position, (_, share)) in ORDER.into_iter().enumerate() {
            let mut group = self.fleet.target.clone();
            group.machines.retain(|machine| turn(|part| self.fleet.has_part(machine, part)) == position);
            let ordered = self.order(verb, &group, &self.end).await?;
            group.machines =
                ordered.iter().filter(|(_, reply)| reply.is_ok()).map(|(it, _)| it.clone()).collect();
            replies.extend(ordered);
            if !group.machines.is_empty() {
                self.wait(&mut group, self.deadline(share)).await;
                self.order(verb, &group, &EndRequest { now: true, ..self.end.clone() }).await?;
                late.extend(group.machines);
            }
        }
        let mut late = Target { machines: late, ..self.fleet.target.clone() };
        if !late.machines.is_empty() {
            self.wait(&mut late, self.deadline(100)).await;
        }
        for (_, reply) in replies.iter_mut().filter(|(machine, _)| late.find(&machine.name).is_ok()) {
            *reply = Err(anyhow!("it is still shutting down"));
        }
        Ok(replies)
    }

    async fn order(&self, verb: Verb, group: &Target, end: &EndRequest) -> Result<Vec<Reply<Accepted>>> {
        Ok(fan_out::send(group, &ApiRequest::new(verb).with_body(end)?, CONNECT_WITHIN).all().await)
    }

    /// Leaves the machines in `group` that still answer at the deadline.
    async fn wait(&self, group: &mut Target, deadline: Instant) {
        let task = self.fleet.progress.task("stop", &names(group), Amount::Unknown);
        let mut missed = BTreeSet::new();
        while !group.machines.is_empty() && Instant::now() < deadline {
            sleep(POLL).await;
            let asking = fan_out::send::<Status>(group, &ApiRequest::new(Verb::Status), CONNECT_WITHIN).all();
            let Ok(replies) = timeout_at(deadline, asking).await else { break };
            let silent = replies.into_iter().filter(|(_, reply)| has_gone_down(reply));
            let silent: BTreeSet<String> = silent.map(|(machine, _)| machine.name).collect();
            // Twice, because a machine that stops its pods is busy.
            group
                .machines
                .retain(|machine| !silent.contains(&machine.name) || !missed.contains(&machine.name));
            missed = silent;
        }
        let left = (!group.machines.is_empty()).then(|| format!("no time is left for {}", names(group)));
        task.finish(Outcome::Done(left.unwrap_or_default()));
    }
}

/// For a machine that has accepted the order. After a reboot, it may be back before the next poll.
fn has_gone_down(reply: &Result<Status>) -> bool {
    match reply {
        Ok(status) => matches!(status.stage, Stage::Booting | Stage::Up),
        Err(error) => !error.is::<Refused>(),
    }
}

/// A machine with several parts stops with its last one.
fn turn(has: impl Fn(Part) -> bool) -> usize {
    ORDER.iter().rposition(|(part, _)| has(*part)).unwrap_or(0)
}

fn names(group: &Target) -> String {
    match group.machines.len() {
        0..=5 => group.machines.iter().map(|machine| machine.name.as_str()).collect::<Vec<_>>().join(", "),
        count => format!("{count} machines"),
    }
}
