//! Runs jobs at the same time, one for each CPU.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::Result;

use super::results::Results;

/// More labs at once would not fit into the memory that the README asks for.
const WORKERS_MAX: usize = 4;

/// `run` gets a job and the number of its worker.
pub fn run<T: Sync>(jobs: &[T], run: impl Fn(&T, usize) -> Result<Results> + Sync) -> Result<Results> {
    let next = AtomicUsize::new(0);
    let work = |worker| {
        let mut results = Results::default();
        while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
            results += run(job, worker)?;
        }
        anyhow::Ok(results)
    };
    let count = thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..count).map(|worker| scope.spawn(move || work(worker))).collect();
        let mut results = Results::default();
        for worker in workers {
            results += worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(results)
    })
}
