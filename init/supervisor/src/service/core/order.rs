//! What operators may ask for. Every order can be repeated.

use machine_config::service::StopSignal;

use super::event::{Action, Effect};
use super::failures::Failures;
use super::lifecycle::{ServiceContext, Show};
use super::services::Services;
use super::state::{State, StopReason};
use node_common::control::message::Order;
use node_common::monotonic::Monotonic;

/// Why an order is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("there is no service {0}")]
    Unknown(String),
    #[error("the order is not for a service")]
    NotForServices,
    #[error("the machine is shutting down")]
    ShuttingDown,
    #[error("{0} is held; release it first")]
    Held(String),
    #[error("{0} could not be killed; a second copy is not started beside it")]
    Stuck(String),
    #[error("{0} must run until the machine shuts down; restart it instead")]
    UntilEnd(String),
    #[error("{0} cannot reload its configuration; restart it instead")]
    NoReload(String),
    #[error("{0} is not running")]
    NotRunning(String),
    #[error("this signal is not allowed for {0}")]
    Signal(String),
}

impl Services {
    /// Carries out an order. Returns whether anything changed, and the effects to perform.
    pub fn order(&mut self, order: &Order, now: Monotonic) -> (Result<bool, Refusal>, Vec<Effect>) {
        self.shared.now = self.shared.now.max(now);
        let outcome = self.carry_out(order);
        (outcome, self.reconcile())
    }

    fn carry_out(&mut self, order: &Order) -> Result<bool, Refusal> {
        let (name, verb) = match order {
            Order::Start(name) => (name, "start"),
            Order::Stop(name) => (name, "stop"),
            Order::Restart(name) => (name, "restart"),
            Order::Reload(name) => (name, "reload"),
            Order::Reset(name) => (name, "reset"),
            Order::Hold(name) => (name, "hold"),
            Order::Release(name) => (name, "release"),
            Order::Signal { service, .. } => (service, "signal"),
            Order::Shutdown { .. } => return Err(Refusal::NotForServices),
        };
        let id = self.find(name).ok_or_else(|| Refusal::Unknown(name.clone()))?;
        if self.shared.shutdown.is_some() {
            return Err(Refusal::ShuttingDown);
        }
        let Some(mut service) = self.service(id) else { return Err(Refusal::Unknown(name.clone())) };
        let changed = match order {
            Order::Start(_) => service.order_start()?,
            Order::Stop(_) => service.order_stop()?,
            Order::Restart(_) => service.order_restart()?,
            Order::Reload(_) => {
                let signal = service.unit.reload.ok_or_else(|| Refusal::NoReload(name.clone()))?;
                service.order_signal(signal)?
            }
            Order::Signal { signal, .. } if !service.unit.signals.contains(signal) => {
                return Err(Refusal::Signal(name.clone()));
            }
            Order::Signal { signal, .. } => service.order_signal(*signal)?,
            Order::Reset(_) => service.reset(),
            Order::Hold(_) => !std::mem::replace(&mut service.record.held, true),
            Order::Release(_) => std::mem::take(&mut service.record.held),
            Order::Shutdown { .. } => return Err(Refusal::NotForServices),
        };
        if changed {
            service.note(Show::Journal, format!("an operator requested: {verb}"));
        }
        Ok(changed)
    }
}

impl ServiceContext<'_> {
    fn name(&self) -> String {
        self.unit.name.to_string()
    }

    fn check_startable(&self) -> Result<(), Refusal> {
        match self.record.state {
            _ if self.record.held => Err(Refusal::Held(self.name())),
            State::Stuck { .. } => Err(Refusal::Stuck(self.name())),
            _ => Ok(()),
        }
    }

    fn order_start(&mut self) -> Result<bool, Refusal> {
        self.check_startable()?;
        let was_enabled = std::mem::replace(&mut self.record.enabled, true);
        let is_pausing = matches!(self.record.state, State::Backoff { .. });
        Ok((is_pausing && self.reset()) || !was_enabled)
    }

    fn order_stop(&mut self) -> Result<bool, Refusal> {
        if self.record.held {
            return Err(Refusal::Held(self.name()));
        }
        if self.unit.until_end {
            return Err(Refusal::UntilEnd(self.name()));
        }
        Ok(std::mem::replace(&mut self.record.enabled, false))
    }

    fn order_restart(&mut self) -> Result<bool, Refusal> {
        let started = self.order_start()?;
        // The service may have a new configuration, and long pauses would delay the verdict on it.
        self.record.failures.in_a_row = 0;
        if self.unit.restart_by_reload
            && self.record.state == State::Ready
            && let Some(signal) = self.unit.reload
        {
            return self.order_signal(signal);
        }
        match self.record.state {
            State::Done => self.enter(State::Waiting, Show::Journal, "restarting".to_owned()),
            state if state.is_running() => self.stop(StopReason::Restart),
            _ => return Ok(started),
        }
        Ok(true)
    }

    fn order_signal(&mut self, signal: StopSignal) -> Result<bool, Refusal> {
        if !self.record.state.is_running() {
            return Err(Refusal::NotRunning(self.name()));
        }
        self.act(Action::Signal(signal));
        Ok(true)
    }

    /// Forgets all failures, and ends a pause.
    fn reset(&mut self) -> bool {
        let failures = std::mem::take(&mut self.record.failures);
        let alarm = self.record.alarm.take();
        if matches!(self.record.state, State::Backoff { .. }) {
            self.enter(State::Waiting, Show::Journal, "the pause is over".to_owned());
        }
        failures != Failures::default() || alarm.is_some()
    }
}
