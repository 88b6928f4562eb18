//! `cargo xtask test` and `cargo xtask check`: selects the checks and suites, and runs them. See `docs/develop/testing.md`.

use std::env;

use anyhow::{Context, Result, ensure};
use nix::unistd::geteuid;

use crate::run::{root, target_dir};
use crate::stages::Stages;
use crate::{check, host_tools};
pub use args::{Args, Skips};
use history::History;
use jobs::Job;
use journal::Journal;
use programs::{Group, Program};
use results::Results;
use runner::Runner;
use suites::{CHECK, Suites};

mod args;
mod changed;
mod checkout;
mod events;
mod folders;
mod history;
mod jobs;
mod journal;
mod labs;
mod pool;
mod prepare;
mod programs;
mod results;
mod runner;
mod suites;
mod tasks;
mod unit;

pub fn only_check(skips: &Skips) -> Result<()> {
    let mut args = Args::suite(CHECK);
    args.skips = *skips;
    run(&args)
}

pub fn run(args: &Args) -> Result<()> {
    let suites = Suites::load()?;
    args.suites.iter().try_for_each(|name| suites.get(name).map(drop))?;
    let touched = args.changed.as_ref().map(|commit| changed::suites_since(commit, &suites));
    let touched = touched.transpose()?.unwrap_or_default();
    let names = suites.names(|name, suite| args.selects_suite(name, suite, touched.contains(name)));
    if args.list {
        return list(args, &suites, &names);
    }
    let (mut stages, mut results) = (Stages::default(), Results::default());
    let outcome = run_stages(args, &suites, &names, &mut stages, &mut results);
    println!("\n{stages}");
    results.excused.iter().chain(&results.skips).for_each(|reason| println!("skipped: {reason}"));
    println!("slipway: {}", results.counts);
    outcome.and_then(|()| results.verdict(args.skips.allow_skips))
}

fn list(args: &Args, suites: &Suites, names: &[&str]) -> Result<()> {
    // The overview needs no compiler.
    let jobs = match args.has_selection() {
        true => select(args, suites, names, &Group::list_all(&Program::build_all()?)?)?,
        false => Vec::new(),
    };
    let history = History::of_user()?;
    println!("{:<17} {:<8} {:<29} ABOUT", "SUITE", "RUNS", "LAST PASSED");
    for (name, suite) in &suites.0 {
        let tests = Vec::from_iter(jobs.iter().filter(|job| job.suite == *name).flat_map(|job| &job.tests));
        if jobs.is_empty() || !tests.is_empty() {
            println!(
                "{name:<17} {:<8} {:<29} {}",
                suite.schedule(name),
                history.last_pass(name),
                suite.about
            );
            tests.iter().for_each(|test| println!("  {test}"));
        }
    }
    Ok(())
}

fn select(args: &Args, suites: &Suites, names: &[&str], groups: &[Group]) -> Result<Vec<Job>> {
    let mut tests = Vec::new();
    // Emulated machines take longest, so they begin.
    for (index, group) in groups.iter().enumerate().rev() {
        tests.extend(group.tests.iter().map(|test| (test.as_str(), Some(index))));
    }
    tests.extend(tasks::ALL.map(|(name, _)| (name, None)));
    suites.check(&Vec::from_iter(tests.iter().map(|(test, _)| *test)))?;
    tests.retain(|(test, group)| args.selects_test(test, group.map(|index| groups[index].driver)));
    let mut jobs = jobs::plan(suites, &tests);
    jobs.retain(|job| names.contains(&job.suite.as_str()));
    ensure!(!jobs.is_empty(), "no test matches; `cargo xtask test --full --list` prints all names");
    Ok(jobs)
}

fn run_stages(
    args: &Args,
    suites: &Suites,
    names: &[&str],
    stages: &mut Stages,
    results: &mut Results,
) -> Result<()> {
    let allow_skips = args.skips.allow_skips;
    let is_excused = results::may_skip_unit_tests(geteuid().is_root(), env::var("CI").ok().as_deref());
    let journal = Journal::open(&root(), &target_dir().join("test-journal"), args.resume)?;
    // Before the builds, so that a missing program costs no time.
    if args.runs_unit_tests(names) {
        install(&unit::PROGRAMS, allow_skips || is_excused)?;
    }
    if args.runs_lints(names) {
        journal.once("lints", || check::lints(stages).map(|()| Results::default()))?;
    }

    let programs = stages.run("compile the tests", Program::build_all)?;
    let groups = Group::list_all(&programs)?;
    let jobs = select(args, suites, names, &groups)?;
    install(&suites.union(&jobs, |suite| &suite.programs), allow_skips)?;

    if args.runs_unit_tests(names) {
        *results += journal.once("unit tests", || {
            let variables = stages.run("tools of unit tests", unit::prepare)?;
            stages.run("unit tests", || unit::run(&programs, &variables))
        })?;
        if is_excused {
            results.excuse_skips();
        }
        results.verdict(allow_skips)?;
    }
    let history = (!args.is_filtered()).then(History::of_user).transpose()?;
    let workers = args.jobs.map_or_else(pool::labs_at_once, usize::from);
    Runner { suites, groups: &groups, jobs: &jobs, journal, history, workers }.run(stages, results)
}

fn install(programs: &[impl AsRef<str>], allow_skips: bool) -> Result<()> {
    match host_tools::install(programs) {
        Err(error) if allow_skips => eprintln!("xtask: some tests will be skipped: {error:#}"),
        outcome => outcome.context("preparing the host; --allow-skips runs the other tests")?,
    }
    Ok(())
}
