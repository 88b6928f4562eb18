//! A task per machine that asks for its status every second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use fleet::node::{ApiRequest, Connection, Machine, Target};
use node_api::Verb;
use node_api::reply::{Certificates, Status};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Shared;
use super::state::Machine as MachineState;

const INTERVAL: Duration = Duration::from_secs(1);
const MEMBERS_INTERVAL: Duration = Duration::from_secs(5);
/// With the browser's own interval, a killed machine turns red within five seconds.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);
/// After it, the connection is opened again: the machine may have rebooted.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Status requests between two requests for the system and etcd.
const SYSTEM_EVERY: u64 = 10;
/// Status requests between two requests for certificates.
const CERTIFICATES_EVERY: u64 = 60;

/// Follows the machines of `target`, and the members of pools as they come and go.
pub async fn watch(target: Target, state: Shared) {
    let (mut wanted, target) = (target.machines.clone(), Arc::new(target));
    // Dropping a set ends its task.
    let mut tasks: BTreeMap<String, (Machine, JoinSet<()>)> = BTreeMap::new();
    loop {
        let mut before = std::mem::take(&mut tasks);
        let mut rows: BTreeMap<_, _> = BTreeMap::new();
        {
            let machines = &mut state.lock().machines;
            rows.extend(machines.drain(..).map(|row| (row.name.clone(), row)));
            for machine in &wanted {
                let row = rows.remove(&machine.name).filter(|row| row.target == *machine);
                machines.push(row.unwrap_or_else(|| MachineState::new(machine, Instant::now())));
            }
        }
        for machine in wanted.iter().filter(|machine| machine.address.is_ok()) {
            let start = || {
                let watch = Watch { target: target.clone(), machine: machine.clone(), state: state.clone() };
                (machine.clone(), JoinSet::from_iter([watch.run()]))
            };
            let task = before.remove(&machine.name).filter(|(old, _)| old == machine).unwrap_or_else(start);
            tasks.insert(machine.name.clone(), task);
        }
        drop(before);
        let Some(pools) = target.pools.as_ref().filter(|pools| pools.are_all_selected) else {
            return std::future::pending().await;
        };
        sleep(MEMBERS_INTERVAL).await;
        if let Ok(list) = pools.ask().await {
            wanted.retain(|machine| pools.of(&machine.name).is_none());
            wanted.extend(list.members.iter().filter_map(|member| pools.running(member)));
        }
    }
}

struct Watch {
    target: Arc<Target>,
    machine: Machine,
    state: Shared,
}

impl Watch {
    async fn run(self) {
        loop {
            if let Err(error) = self.follow().await {
                self.update(|machine| machine.error = Some(format!("{error:#}")));
            }
            sleep(INTERVAL).await;
        }
    }

    async fn follow(&self) -> Result<()> {
        let mut connection = Connection::open(&self.target, &self.machine).await?;
        for turn in 0_u64.. {
            let status: Status = ask(&mut connection, Verb::Status).await??;
            self.update(|machine| {
                machine.status = Some(status);
                machine.answered = Instant::now();
                machine.error = None;
            });
            // Machines refuse what they do not have.
            if turn % SYSTEM_EVERY == 0 {
                let upgrade = ask(&mut connection, Verb::Upgrade).await?.ok();
                let etcd = ask(&mut connection, Verb::Etcd).await?.ok();
                self.update(|machine| (machine.upgrade, machine.etcd) = (upgrade, etcd));
            }
            if turn % CERTIFICATES_EVERY == 0 {
                let reply = ask::<Certificates>(&mut connection, Verb::Certificates).await?;
                self.update(|machine| {
                    machine.certificates = reply.map(|reply| reply.certificates).unwrap_or_default();
                });
            }
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    fn update(&self, change: impl FnOnce(&mut MachineState)) {
        if let Some(machine) = self.state.lock().machines.iter_mut().find(|it| it.name == self.machine.name) {
            change(machine);
        }
    }
}

/// Returns an error without an answer, and the machine's refusal inside.
async fn ask<T: DeserializeOwned>(connection: &mut Connection, verb: Verb) -> Result<Result<T>> {
    let request = ApiRequest::new(verb);
    let reply = timeout(REPLY_TIMEOUT, connection.document(&request)).await;
    reply.map_err(|_| anyhow!("a request took longer than {} s", REPLY_TIMEOUT.as_secs()))
}
