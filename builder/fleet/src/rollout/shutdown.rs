//! Switches a whole cluster off, so that power alone starts it again. No Node is cordoned, and no service stays stopped.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use machine_config::Part;
use node_api::Verb;
use node_api::request::EndRequest;
use progress::{Amount, Outcome};
use tokio::time::{Instant, timeout_at};

use super::fleet::Fleet;
use super::stopping::{STOPS_WITHIN, Stopped, Stopping};
use crate::node::fan_out::Reply;
use crate::node::{ApiRequest, Target};

/// Each part needs the later ones while it stops. The number is the share of the time, in percent, at which it must be off.
const ORDER: [(Part, u32); 4] =
    [(Part::Worker, 55), (Part::ControlPlane, 80), (Part::Etcd, 88), (Part::Lb, 92)];
const SNAPSHOT: &str = "before-shutdown.db";
const SNAPSHOT_SHARE: u32 = 15;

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
            .map_or_else(|| Instant::now() + STOPS_WITHIN, |within| self.started + within * percent / 100)
    }

    /// A failure is only a note, because etcd keeps its data.
    pub async fn save_snapshot(&self, directory: &Path) {
        let saving = timeout_at(self.deadline(SNAPSHOT_SHARE), self.fleet.save_snapshot(directory, SNAPSHOT));
        if let Err(error) = saving.await.context("there is no time for it").flatten() {
            self.fleet.progress.note(&format!("continuing without a snapshot: {error:#}"));
        }
    }

    /// `verb` is a shutdown or a reboot. Returns an error for each machine that has not confirmed it.
    pub async fn run(&self, verb: Verb) -> Result<Vec<Reply<Stopped>>> {
        let mut stopping = Stopping::new(&self.fleet.target, ApiRequest::new(verb).with_body(&self.end)?)?;
        let mut ordered = Vec::new();
        for (position, (_, share)) in ORDER.into_iter().enumerate() {
            let mut group = self.fleet.target.clone();
            group.machines.retain(|machine| turn(|part| self.fleet.has_part(machine, part)) == position);
            if group.machines.is_empty() {
                continue;
            }
            let task = self.fleet.progress.task("stop", &names(&group), Amount::Unknown);
            stopping.begin(&group).await;
            let late = stopping.wait(self.deadline(share)).await;
            stopping.hurry(&late).await;
            let left = (!late.machines.is_empty()).then(|| format!("no time is left for {}", names(&late)));
            task.finish(Outcome::Done(left.unwrap_or_default()));
            ordered.extend(group.machines);
        }
        stopping.wait(self.deadline(100)).await;
        Ok(ordered.into_iter().map(|machine| (machine.clone(), stopping.outcome(&machine.name))).collect())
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
