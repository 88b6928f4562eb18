//! Sends a request to many machines at once.
//!
//! Replies come in batches, so that quick machines are listed in order and slow ones do not delay them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::{Id, JoinSet};
use tokio::time::timeout;

use super::client::{ApiRequest, Connection};
use super::target::{Machine, Target};

/// How long a batch waits for more replies after the first. Machines of one cluster differ by less.
pub const BATCH_WINDOW: Duration = Duration::from_millis(300);

/// More would exceed the usual limit of open files.
pub const CONNECTIONS_MAX: usize = 256;

/// A machine, and its reply or why there is none.
pub type Reply<T> = (Machine, Result<T>);

#[derive(Debug)]
pub struct Replies<T> {
    machines: Vec<(Machine, Id)>,
    pending: JoinSet<Result<T>>,
}

/// Sends `request` to all machines of `target`.
pub fn send<T: DeserializeOwned + Send + 'static>(target: &Target, request: &ApiRequest) -> Replies<T> {
    let mut pending = JoinSet::new();
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let send = |machine: &Machine| {
        let (target, machine, request) = (target.clone(), machine.clone(), request.clone());
        let room = Arc::clone(&room);
        let task = pending.spawn(async move {
            let _permit = room.acquire().await.context("waiting for other connections")?;
            let mut connection = Connection::open(&target, &machine).await?;
            connection.document::<T>(&request).await
        });
        task.id()
    };
    let tasks: Vec<Id> = target.machines.iter().map(send).collect();
    Replies { machines: target.machines.iter().cloned().zip(tasks).collect(), pending }
}

impl<T: Send + 'static> Replies<T> {
    /// The next reply and all others within [`BATCH_WINDOW`], in the machines' order. Empty after the last one.
    pub async fn batch(&mut self) -> Vec<Reply<T>> {
        let mut batch = Vec::new();
        batch.extend(self.next().await);
        let others = async {
            while let Some(reply) = self.next().await {
                batch.push(reply);
            }
        };
        // Later replies are in the next batch.
        let _ = timeout(BATCH_WINDOW, others).await;
        self.in_order(batch)
    }

    /// All replies, in the machines' order.
    pub async fn all(mut self) -> Vec<Reply<T>> {
        let mut all = Vec::new();
        while let Some(reply) = self.next().await {
            all.push(reply);
        }
        self.in_order(all)
    }

    async fn next(&mut self) -> Option<(Id, Result<T>)> {
        Some(match self.pending.join_next_with_id().await? {
            Ok(reply) => reply,
            Err(error) => (error.id(), Err(anyhow!("the request panicked"))),
        })
    }

    fn in_order(&self, replies: Vec<(Id, Result<T>)>) -> Vec<Reply<T>> {
        let mut replies: HashMap<Id, Result<T>> = replies.into_iter().collect();
        let reply = |(machine, id): &(Machine, Id)| Some((machine.clone(), replies.remove(id)?));
        self.machines.iter().filter_map(reply).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener};

    use tokio::time::Instant;

    use super::*;
    use crate::node::site::OutsideLab;

    /// Machines at these addresses, named m0 and so on.
    fn target(addresses: &[SocketAddr]) -> Target {
        let machine = |(n, address): (usize, &SocketAddr)| Machine {
            name: format!("m{n}"),
            role: "worker".to_owned(),
            address: Ok(*address),
        };
        Target::simulated(addresses.iter().enumerate().map(machine).collect())
    }

    /// A server that accepts connections and never answers.
    fn silent() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    fn names<T>(replies: &[Reply<T>]) -> Vec<&str> {
        replies.iter().map(|(machine, _)| machine.name.as_str()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeouts_of_dead_machines_do_not_add_up() {
        let (_listener, address) = silent();
        let started = Instant::now();
        let request = ApiRequest::new(node_api::Verb::Status);
        let limit = Duration::from_millis(200);
        let replies = send::<serde_json::Value>(&target(&[address; 3]).within(limit), &request).all().await;
        assert!(started.elapsed() < limit * 2, "{:?}", started.elapsed());
        assert_eq!(names(&replies), ["m0", "m1", "m2"]);
        assert!(
            replies.iter().all(|(_, reply)| reply.as_ref().is_err_and(|e| e.to_string().contains("0.2 s")))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn quick_replies_come_in_order_before_slow_ones() {
        let (_listener, silent) = silent();
        let request = ApiRequest::new(node_api::Verb::Status);
        let limit = BATCH_WINDOW * 4;
        let started = Instant::now();
        let mut target = target(&[silent; 4]);
        // These fail at once, and without I/O, during which the paused clock would advance.
        target
            .machines
            .iter_mut()
            .step_by(2)
            .for_each(|it| it.address = Err(OutsideLab::Machine { lab: "test".to_owned() }));
        let mut replies = send::<serde_json::Value>(&target.within(limit), &request);
        assert_eq!(names(&replies.batch().await), ["m0", "m2"]);
        assert!(started.elapsed() < limit, "{:?}", started.elapsed());
        assert_eq!(names(&replies.batch().await), ["m1", "m3"]);
        assert!(replies.batch().await.is_empty());
    }
}
