//! The tasks that keep the dashboard up to date: status, events and logs of each machine.

use std::time::Duration;

use anyhow::Result;
use fleet::node::{ApiRequest, Connection, Machine, Target};
use node_api::Verb;
use node_api::reply::{Event, LogLine, Services, Status};
use node_api::request::{EventQuery, LogQuery};
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use super::state::Update;

const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a closed stream is reopened.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Log lines to request at first.
const INITIAL_LINES: u64 = 100;
/// Events to request at first.
const INITIAL_EVENTS: u64 = 100;

pub(super) fn watch(target: &Target, sender: &Sender<Update>) {
    for machine in &target.machines {
        let one = Watch { target: target.clone(), machine: machine.clone(), updates: sender.clone() };
        tokio::spawn(one.clone().status());
        tokio::spawn(one.clone().events());
        tokio::spawn(one.logs());
    }
}

#[derive(Clone)]
struct Watch {
    target: Target,
    machine: Machine,

    updates: Sender<Update>,
}

impl Watch {
    async fn connect(&self) -> Result<Connection> {
        Connection::open(&self.target, &self.machine).await
    }

    async fn status(self) {
        let mut connection = None;
        while !self.updates.is_closed() {
            if let Err(error) = self.update_status(&mut connection).await {
                connection = None;
                let update = Update::Status(self.machine.name.clone(), Err(format!("{error:#}")));
                // A closed channel ends the loop.
                let _ = self.updates.send(update).await;
            }
            sleep(STATUS_INTERVAL).await;
        }
    }

    async fn update_status(&self, kept: &mut Option<Connection>) -> Result<()> {
        let connection = match kept {
            Some(connection) => connection,
            None => kept.insert(self.connect().await?),
        };
        let name = || self.machine.name.clone();
        let status: Status = connection.document(&ApiRequest::new(Verb::Status)).await?;
        let services: Services = connection.document(&ApiRequest::new(Verb::Services)).await?;
        let _ = self.updates.send(Update::Status(name(), Ok(Box::new(status)))).await;
        let _ = self.updates.send(Update::Services(name(), services.services)).await;
        Ok(())
    }

    async fn events(self) {
        let mut since = None;
        while !self.updates.is_closed() {
            // The error is shown by `status`.
            let _ = self.follow_events(&mut since).await;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn follow_events(&self, since: &mut Option<u64>) -> Result<()> {
        let mut connection = self.connect().await?;
        if since.is_none() {
            let status: Status = connection.document(&ApiRequest::new(Verb::Status)).await?;
            *since = Some(status.next_event.saturating_sub(INITIAL_EVENTS));
        }
        let query = EventQuery { since: *since, service: None, follow: true };
        let mut lines = connection.lines(&ApiRequest::new(Verb::Events).with_query(&query)?).await?;
        while let Some(event) = lines.next::<Event>().await? {
            *since = Some(event.number + 1);
            if self.updates.send(Update::Event(self.machine.name.clone(), Box::new(event))).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn logs(self) {
        let mut begun = false;
        while !self.updates.is_closed() {
            let _ = self.follow_logs(&mut begun).await;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn follow_logs(&self, begun: &mut bool) -> Result<()> {
        let mut connection = self.connect().await?;
        let tail = if *begun { 0 } else { INITIAL_LINES };
        let query = LogQuery { tail: Some(tail), follow: true, ..LogQuery::default() };
        let mut lines = connection.lines(&ApiRequest::new(Verb::Logs).with_query(&query)?).await?;
        while let Some(line) = lines.next::<LogLine>().await? {
            *begun = true;
            if self.updates.send(Update::Log(self.machine.name.clone(), Box::new(line))).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}
