//! Services, logs and events of one machine, on request.

use std::time::Duration;

use anyhow::{Result, anyhow};
use fleet::node::{ApiRequest, Connection};
use node_api::Verb;
use node_api::reply::{Event, LogLine, Service, Services, Status};
use node_api::request::{EventQuery, LogQuery};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::Monitor;
use super::history::Series;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Log lines and events.
const LINES: u64 = 100;

#[derive(Debug, Serialize)]
pub struct Detail {
    pub machine: String,
    pub cpu: Series,
    pub memory: Series,
    /// Why the machine has sent nothing of the rest.
    pub error: Option<String>,
    #[serde(flatten)]
    pub replies: Replies,
}

#[derive(Debug, Default, Serialize)]
pub struct Replies {
    pub services: Vec<Service>,
    pub logs: Vec<LogLine>,
    pub events: Vec<Event>,
}

impl Monitor {
    /// None if the cluster has no such machine.
    pub async fn detail(&self, machine: &str) -> Option<Detail> {
        let (cpu, memory) = {
            let state = self.state.lock();
            let found = state.machines.iter().find(|found| found.name == machine)?;
            (found.cpu.clone(), found.memory.clone())
        };
        let replies = timeout(TIMEOUT, self.ask(machine)).await;
        let late = |_| anyhow!("no answer within {} s", TIMEOUT.as_secs());
        let replies = replies.map_err(late).flatten();
        let (replies, error) = match replies {
            Ok(replies) => (replies, None),
            Err(error) => (Replies::default(), Some(format!("{error:#}"))),
        };
        Some(Detail { machine: machine.to_owned(), cpu, memory, error, replies })
    }

    async fn ask(&self, machine: &str) -> Result<Replies> {
        let known =
            self.state.lock().machines.iter().find(|it| it.name == machine).map(|it| it.target.clone());
        let machine = &known.map_or_else(|| self.target.find(machine).cloned(), Ok)?;
        let mut connection = Connection::open(&self.target, machine).await?;
        let Services { services } = connection.document(&ApiRequest::new(Verb::Services)).await?;
        let status: Status = connection.document(&ApiRequest::new(Verb::Status)).await?;
        let since = Some(status.next_event.saturating_sub(LINES));
        let query = EventQuery { since, service: None, follow: false };
        let events = all(&mut connection, &ApiRequest::new(Verb::Events).with_query(&query)?).await?;
        let query = LogQuery { tail: Some(LINES), ..LogQuery::default() };
        let logs = all(&mut connection, &ApiRequest::new(Verb::Logs).with_query(&query)?).await?;
        Ok(Replies { services, logs, events })
    }
}

async fn all<T: DeserializeOwned>(connection: &mut Connection, request: &ApiRequest) -> Result<Vec<T>> {
    let (mut lines, mut found) = (connection.lines(request).await?, Vec::new());
    while let Some(line) = lines.next().await? {
        found.push(line);
    }
    Ok(found)
}
