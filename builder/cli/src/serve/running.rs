//! Notices when a machine is up, by its node API.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use ::serve::{Event, Stage};
use fleet::node::{ApiRequest, Connection, Machine, Target};
use node_api::Verb;
use node_api::reply::{self, Status};
use tokio::sync::mpsc::Sender;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::node;

const INTERVAL: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports each machine that comes up, until the receiver is closed.
pub(super) async fn watch(cluster: PathBuf, events: Sender<Event>) {
    let mut up = BTreeSet::new();
    while !events.is_closed() {
        sleep(INTERVAL).await;
        let directory = cluster.clone();
        // The addresses of a lab's machines change when it restarts.
        let target = tokio::task::spawn_blocking(move || node::load_cluster(&directory)).await;
        let target = match target {
            Ok(Ok(target)) => target,
            Ok(Err(error)) => {
                tracing::debug!(error = format!("{error:#}"), "machines cannot be watched");
                continue;
            }
            Err(_) => return,
        };
        let mut probes = JoinSet::new();
        for machine in target.machines.clone() {
            let target = target.clone();
            probes.spawn(async move { (is_up(&target, &machine).await, machine.name) });
        }
        while let Some(Ok((is_up, machine))) = probes.join_next().await {
            if !is_up {
                up.remove(&machine);
            } else if up.insert(machine.clone()) {
                let detail = "up".to_owned();
                let event = Event::Progress { machine, stage: Stage::Running, detail, code: None };
                if events.send(event).await.is_err() {
                    return;
                }
            }
        }
    }
}

async fn is_up(target: &Target, machine: &Machine) -> bool {
    let Ok(mut connection) = Connection::open(&target.within(CONNECT_TIMEOUT), machine).await else {
        return false;
    };
    let status = connection.document::<Status>(&ApiRequest::new(Verb::Status)).await;
    status.is_ok_and(|status| status.stage == reply::Stage::Up)
}
