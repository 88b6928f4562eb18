//! Reboots machines one after another.

use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::Result;
use node_api::Verb;
use node_api::reply::{Accepted, Stage, Status};
use node_api::request::EndRequest;
use tokio::time::Instant;

use super::fleet::{Fleet, ask};
use crate::node::{ApiRequest, CONNECT_TIMEOUT, Connection, Machine};

/// Moves the machine's work to others, reboots it, and waits until it is healthy. Returns how long it took.
pub async fn reboot(fleet: &Fleet, machine: &Machine, end: &EndRequest) -> Result<Duration> {
    let started = Instant::now();
    let request = ApiRequest::new(Verb::Reboot).with_body(end)?;
    let boot = async {
        let mut connection = Connection::open(&fleet.target, machine, CONNECT_TIMEOUT).await?;
        connection.document::<Accepted>(&request).await.map(drop)
    };
    fleet.restart(machine, boot, async || wait(fleet, machine).await).await?;
    Ok(started.elapsed())
}

async fn wait(fleet: &Fleet, machine: &Machine) -> Result<()> {
    let ordered = Instant::now();
    let look = async || {
        let status = ask::<Status>(&fleet.target, machine, Verb::Status).await.ok();
        // Its uptime shows whether it has begun again.
        let booted = status.filter(|status| u128::from(status.uptime_ms) < ordered.elapsed().as_millis());
        booted.map_or_else(rebooting, |status| health(&status).map_break(Ok))
    };
    fleet.watch_boot(machine, look).await
}

pub(super) fn rebooting<T>() -> ControlFlow<T, String> {
    ControlFlow::Continue("rebooting".to_owned())
}

/// Ends the wait for a machine that has booted, or says what it waits for.
pub(super) fn health(status: &Status) -> ControlFlow<(), String> {
    match status.stage == Stage::Up && status.waiting_for.is_empty() {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(format!("waits for {}", status.waiting_for.join(", "))),
    }
}
