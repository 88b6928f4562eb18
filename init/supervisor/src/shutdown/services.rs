//! The part of a shutdown in which services still run: announce, stop, kill.

use std::time::Duration;

use node_common::cgroup;
use node_common::console::Subject;
use node_common::control::message::{Answer, ShutdownKind};
use node_common::monotonic::Monotonic;

use super::sequence::{Phase, ShutdownSequence, Trigger};
use crate::control::Client;
use crate::event_loop::Supervisor;
use crate::service::core::StopScope;

const REASON: &str = "the machine shuts down";
/// A client that has not asked for this long has left.
const OBSERVED_FOR: Duration = Duration::from_secs(30);

/// A client that delays the shutdown until it is ready: logind, for the kubelet.
#[derive(Debug, Default)]
pub struct ShutdownInhibitor {
    client: Option<Client>,
    is_told: bool,
}

impl ShutdownInhibitor {
    pub(crate) fn take(&mut self, client: Client) {
        *self = Self { client: Some(client), is_told: false };
    }

    pub(crate) fn release(&mut self, client: Client) {
        self.client.take_if(|holder| *holder == client);
    }
}

/// A client of the node API that waits for the end of a shutdown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Observer {
    #[default]
    None,
    Asked(Monotonic),
    /// It has asked after all services had stopped, so apid syncs the disks.
    Syncing,
}

impl Supervisor {
    pub(crate) fn observe_shutdown(&mut self, now: Monotonic) -> Answer {
        let phase = self.shutdown.as_ref().map(ShutdownSequence::phase);
        let stopped = phase >= Some(Phase::Report);
        self.observer = if stopped { Observer::Syncing } else { Observer::Asked(now) };
        Answer::Shutdown { begun: phase.is_some(), stopped }
    }

    pub(crate) fn extend_shutdown(&mut self, by: Duration, now: Monotonic) {
        if let Some(sequence) = &mut self.shutdown {
            sequence.extend(by);
            self.watchdog.expire_at(sequence.watchdog_expires(), now);
        }
    }

    /// For buttons and signals. Another press has no effect, but a burst hurries the shutdown.
    pub(crate) fn shutdown_by_hand(&mut self, kind: ShutdownKind, reason: &str, now: Monotonic) {
        let is_burst = self.ctrl_alt_del.press(now);
        if !self.begin_shutdown(kind, reason, now) && is_burst {
            self.hurry_shutdown(now);
        }
    }

    /// Gives services no more time to stop. Returns whether they had any left.
    pub(crate) fn hurry_shutdown(&mut self, now: Monotonic) -> bool {
        if self.observer == Observer::Syncing {
            self.observer = Observer::None;
        }
        self.shutdown.as_mut().is_some_and(|sequence| sequence.hurry(now))
    }

    /// Returns whether the shutdown began now. The first request decides on the kind.
    pub(crate) fn begin_shutdown(&mut self, kind: ShutdownKind, reason: &str, now: Monotonic) -> bool {
        if self.shutdown.is_some() {
            return false;
        }
        self.print_news();
        self.console.say(now, Subject::Machine, &format!("shutting down ({kind})"));
        self.start_sequence(ShutdownSequence::begin(kind, Trigger::Request, now), now);
        let effects = self.services.shut_down(kind, StopScope::None, reason, now);
        self.perform(effects, now);
        true
    }

    /// PID 1 has crashed too often.
    pub(crate) fn begin_shutdown_after_crash(&mut self, reason: &str, now: Monotonic) {
        let kind = ShutdownKind::Reboot;
        self.start_sequence(ShutdownSequence::begin(kind, Trigger::Crash, now), now);
        let effects = self.services.shut_down(kind, StopScope::Most, reason, now);
        self.perform(effects, now);
    }

    fn start_sequence(&mut self, sequence: ShutdownSequence, now: Monotonic) {
        self.watchdog.expire_at(sequence.watchdog_expires(), now);
        self.shutdown = Some(sequence);
    }

    /// Continues a shutdown as far as possible. Returns the sequence once no service is left to supervise.
    pub(crate) fn continue_shutdown(&mut self, now: Monotonic) -> Option<ShutdownSequence> {
        loop {
            let (phase, kind) = self.shutdown.as_ref().map(|sequence| (sequence.phase(), sequence.kind()))?;
            let is_done = match phase {
                Phase::Announce => self.announce_to_inhibitor(kind),
                Phase::Stop => {
                    let effects = self.services.shut_down(kind, StopScope::Most, REASON, now);
                    self.perform(effects, now);
                    self.services.all_stopped()
                }
                Phase::Kill => self.kill_the_rest(kind, now),
                Phase::Report => match self.observer {
                    Observer::None => true,
                    Observer::Asked(at) => now.since(at) > OBSERVED_FOR,
                    Observer::Syncing => false,
                },
                Phase::StopLast => {
                    let effects = self.services.shut_down(kind, StopScope::All, REASON, now);
                    self.perform(effects, now);
                    self.services.all_stopped()
                }
                Phase::Unmount | Phase::Sync | Phase::Reboot => return self.shutdown.take(),
            };
            if !self.shutdown.as_mut()?.advance(is_done, now) {
                return None;
            }
        }
    }

    /// Returns true if the shutdown is not inhibited.
    fn announce_to_inhibitor(&mut self, kind: ShutdownKind) -> bool {
        let Some(client) = self.inhibitor.client else { return true };
        if !std::mem::replace(&mut self.inhibitor.is_told, true) {
            self.control.answer(client, &Answer::ShutdownBegins(kind), &[], &self.poll);
        }
        false
    }

    /// Kills all processes except services that stop last. Returns true once they are gone.
    fn kill_the_rest(&mut self, kind: ShutdownKind, now: Monotonic) -> bool {
        // A hurried shutdown has skipped the phase before.
        let effects = self.services.shut_down(kind, StopScope::Most, REASON, now);
        self.perform(effects, now);
        let cgroups = cgroup::others(&self.services.out_of_scope());
        let left: Vec<_> = cgroups.iter().filter(|path| !cgroup::is_empty_at(path)).collect();
        for path in &left {
            if let Err(error) = cgroup::kill(path) {
                let text = format!("problem: killing processes in {}: {error}", path.display());
                self.console.say(now, Subject::Machine, &text);
            }
        }
        left.is_empty()
    }
}
