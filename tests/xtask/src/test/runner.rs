//! Runs the jobs of suites: first side by side, then those that need the computer for themselves.

use anyhow::Result;

use super::history::History;
use super::jobs::Job;
use super::journal::Journal;
use super::programs::Group;
use super::results::Results;
use super::suites::{CHECK, Mode, Suites};
use super::{events, labs, pool, prepare, tasks};
use crate::conformance;
use crate::stages::Stages;

#[derive(Debug)]
pub struct Runner<'a> {
    pub suites: &'a Suites,
    pub groups: &'a [Group],
    pub jobs: &'a [Job],
    pub journal: Journal,
    /// `None` if the jobs may be only parts of their suites.
    pub history: Option<History>,
    pub workers: usize,
}

impl Runner<'_> {
    pub fn run(&self, stages: &mut Stages, results: &mut Results) -> Result<()> {
        let mut open = Vec::new();
        for job in self.jobs {
            match self.journal.resume(&job.key())? {
                Some(earlier) => *results += earlier,
                None => open.push(job.clone()),
            }
        }
        // The files that have passed may have been committed since.
        self.jobs.iter().try_for_each(|job| self.record(&job.suite))?;

        let (checks, booted): (Vec<_>, Vec<_>) = open.into_iter().partition(|job| job.suite == CHECK);
        *results += self.stage(stages, "the suite `check`", &checks, 1)?;
        if booted.is_empty() {
            return Ok(());
        }
        let has_conformance = booted.iter().any(|job| job.suite == "conformance");
        let _guard = labs::Guard::start(has_conformance.then_some(conformance::LAB))?;
        stages.run("images", || prepare::run(self.suites, &booted))?;
        let (alone, others): (Vec<_>, Vec<_>) = booted.into_iter().partition(|job| job.mode == Mode::Alone);
        *results +=
            self.stage(stages, &format!("tests, {} at a time", self.workers), &others, self.workers)?;
        *results += self.stage(stages, "tests that run alone", &alone, 1)?;
        Ok(())
    }

    fn stage(&self, stages: &mut Stages, name: &str, jobs: &[Job], workers: usize) -> Result<Results> {
        if jobs.is_empty() {
            return Ok(Results::default());
        }
        stages.run(name, || {
            pool::run_on(workers, jobs, |job, worker| {
                let results = self.journal.once(&job.key(), || self.execute(job, worker))?;
                self.record(&job.suite).map(|()| results)
            })
        })
    }

    fn execute(&self, job: &Job, worker: usize) -> Result<Results> {
        let Some(group) = job.group else { return tasks::run(&job.key()) };
        let tests = Vec::from_iter(job.tests.iter().map(String::as_str));
        let mut command = self.groups[group].command_for(&tests);
        events::run(command.env("XDG_STATE_HOME", labs::state_home(worker)), &tests)
    }

    /// Runs after each job, so that an interrupted run keeps its finished suites.
    fn record(&self, suite: &str) -> Result<()> {
        let keys = self.jobs.iter().filter(|job| job.suite == suite).map(Job::key);
        match (&self.history, self.journal.clean_pass(keys)) {
            (Some(history), Some((commit, seconds))) => history.record(suite, commit, seconds),
            _ => Ok(()),
        }
    }
}
