//! Divides tests into jobs, and decides their order.

use std::cmp::Reverse;

use super::suites::{Mode, Place, Suites};

/// Tests that one process runs in order. They may share a cluster, so a job is only ever repeated as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    pub suite: String,
    pub mode: Mode,
    /// The index of the test program's group, or `None` for a task.
    pub group: Option<usize>,
    pub tests: Vec<String>,
}

impl Job {
    /// Names the job in the journal. A part of a job, as a filter selects it, has another key.
    pub fn key(&self) -> String {
        self.tests.join(", ")
    }
}

/// `tests` has each name with its group.
pub fn plan(suites: &Suites, tests: &[(&str, Option<usize>)]) -> Vec<Job> {
    let mut jobs: Vec<Job> = Vec::new();
    for &(test, group) in tests {
        let Some(Place { suite, mode }) = suites.place(test) else { continue };
        // Tasks build in `out/`, which other labs boot from.
        let mode = if group.is_none() { Mode::Alone } else { mode };
        match jobs.iter_mut().find(|job| job.suite == suite && job.mode == mode && job.group == group) {
            Some(job) if mode != Mode::Parallel && group.is_some() => job.tests.push(test.to_owned()),
            _ => jobs.push(Job { suite: suite.to_owned(), mode, group, tests: vec![test.to_owned()] }),
        }
    }
    let seconds = |job: &Job| {
        let all: usize = jobs.iter().filter(|it| it.suite == job.suite).map(|it| it.tests.len()).sum();
        suites.0[&job.suite].minutes * 60 * job.tests.len() / all
    };
    // Longest first, so that all workers end at about the same time. Tasks come last, in their own order.
    let mut sorted = jobs.clone();
    sorted.sort_by_cached_key(|job| Reverse(job.group.map(|_| seconds(job))));
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(suites: &str, tests: &[(&str, Option<usize>)]) -> Vec<String> {
        let jobs = plan(&Suites::parse(suites).unwrap(), tests);
        jobs.iter().map(|job| format!("{:?} {}", job.mode, job.key())).collect()
    }

    #[test]
    fn tests_that_may_share_a_cluster_stay_in_one_job_and_in_order() {
        let tests = ["t2", "p1", "a1", "t1", "p2", "a2"].map(|test| (test, Some(0)));
        assert_eq!(
            planned("one = { tests = ['t'], parallel = ['p'], alone = ['a'] }", &tests),
            ["InOrder t2, t1", "Parallel p1", "Alone a1, a2", "Parallel p2"]
        );
    }

    #[test]
    fn long_jobs_begin_and_tasks_run_last_and_alone() {
        let suites = "a = { minutes = 2, tests = ['a'] }\nb = { minutes = 30, tests = ['b'] }";
        let tests = [("a1", None), ("b1", None), ("a2", Some(0)), ("b2", Some(0)), ("b3", Some(1))];
        assert_eq!(
            planned(suites, &tests),
            ["InOrder b2", "InOrder b3", "InOrder a2", "Alone a1", "Alone b1"]
        );
    }
}
