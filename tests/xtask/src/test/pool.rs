//! Runs jobs at the same time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use anyhow::Result;

use super::results::Results;

/// Each program of unit tests starts threads of its own.
const PROGRAMS_MAX: usize = 4;
/// An allowance for one lab and the builds of its tests. Labs of ten machines run alone.
const KIB_PER_LAB: usize = 5 << 20;

fn cpus() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// The default of `--jobs`.
pub fn labs_at_once() -> usize {
    labs_for(cpus(), &fs::read_to_string("/proc/meminfo").unwrap_or_default())
}

/// Tests mostly wait, but a boot or a build fills a CPU, and has a timeout.
fn labs_for(cpus: usize, meminfo: &str) -> usize {
    let available = meminfo.split_whitespace().skip_while(|word| *word != "MemAvailable:").nth(1);
    let kib: usize = available.and_then(|number| number.parse().ok()).unwrap_or_default();
    (kib / KIB_PER_LAB).clamp(1, cpus)
}

/// For jobs without a lab.
pub fn run<T: Sync>(jobs: &[T], run: impl Fn(&T, usize) -> Result<Results> + Sync) -> Result<Results> {
    run_on(cpus().min(PROGRAMS_MAX), jobs, run)
}

/// Starts the jobs in order on `count` workers. `run` gets a job and the number of its worker.
pub fn run_on<T: Sync>(
    count: usize,
    jobs: &[T],
    run: impl Fn(&T, usize) -> Result<Results> + Sync,
) -> Result<Results> {
    let next = AtomicUsize::new(0);
    let work = |worker| {
        let mut results = Results::default();
        while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
            results += run(job, worker)?;
        }
        anyhow::Ok(results)
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..count).map(|worker| scope.spawn(move || work(worker))).collect();
        let mut results = Results::default();
        for worker in workers {
            results += worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(results)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_and_free_memory_limit_the_labs() {
        let labs =
            |cpus, gib: usize| labs_for(cpus, &format!("MemFree: 1 kB\nMemAvailable: {} kB", gib << 20));
        assert_eq!([labs(2, 64), labs(16, 16), labs(4, 2), labs_for(4, "")], [2, 3, 1, 1]);
    }
}
