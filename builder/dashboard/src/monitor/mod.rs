//! Watches a running cluster: the latest replies of its machines and of Kubernetes, and the last 15 minutes.
//!
//! Each machine has one connection and one task, so that a slow or dead one delays no other.

mod change;
pub mod detail;
mod history;
mod kubernetes;
mod machines;
mod objects;
pub mod overview;
mod problems;
mod requests;
mod state;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use fleet::kubernetes::Kubernetes;
use fleet::node::Target;
use jiff::Timestamp;
use tokio::task::JoinSet;
use tokio::time::sleep;

use history::SAMPLE_INTERVAL;
use overview::Overview;
use state::State;

#[derive(Debug)]
pub struct Monitor {
    target: Target,
    state: Shared,
    /// End with the monitor.
    _tasks: JoinSet<()>,
}

#[derive(Debug, Clone)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Monitor {
    /// Starts tasks in the current runtime. Without `api`, the overview has only machines.
    pub fn start(target: Target, api: Option<Kubernetes>) -> Self {
        let state = Shared(Arc::new(Mutex::new(State::new(&target, api.is_some(), Instant::now()))));
        let mut tasks = JoinSet::new();
        tasks.spawn(machines::watch(target.clone(), state.clone()));
        if let Some(api) = api {
            kubernetes::watch(&api, &state, &mut tasks);
        }
        let sampled = state.clone();
        tasks.spawn(async move {
            loop {
                sleep(SAMPLE_INTERVAL).await;
                sampled.lock().sample(Instant::now());
            }
        });
        Self { target, state, _tasks: tasks }
    }

    pub fn overview(&self) -> Overview {
        overview::of(&self.state.lock(), Instant::now(), Timestamp::now())
    }
}
