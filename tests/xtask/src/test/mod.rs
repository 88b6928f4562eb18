//! `cargo xtask test` and `cargo xtask check`: selects the checks and suites, and runs them.

use std::fs;

use anyhow::{Context, Result, ensure};

use crate::images::Driver;
use crate::run::root;
use crate::stages::Stages;
use crate::{check, host_tools};
use programs::{Group, Program};
use results::Results;
use selection::Selection;
use suites::{CHECK, DEFAULT, Suites};

mod events;
mod pool;
mod programs;
mod results;
mod selection;
mod suites;
mod tasks;
mod unit;

#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Run only the tests with this text in their name, of any suite
    filter: Option<String>,
    /// Run this suite of tests/suites.toml. Repeat for several. Default: the checks and the suite `default`
    #[arg(long = "suite", value_name = "NAME", conflicts_with = "full")]
    suites: Vec<String>,
    /// Run the checks and all suites. Takes hours
    #[arg(long)]
    full: bool,
    /// Run only the tests on machines of this driver
    #[arg(long, value_enum)]
    driver: Option<Driver>,
    /// Print the selected tests with their suites, and run none
    #[arg(long)]
    list: bool,
    /// Skip the checks of `cargo xtask check`
    #[arg(long)]
    no_check: bool,
    #[command(flatten)]
    skips: Skips,
}

#[derive(Debug, Default, Clone, Copy, clap::Args)]
pub struct Skips {
    /// Succeed although tests cannot run for lack of a program on this host
    #[arg(long)]
    allow_skips: bool,
}

impl Args {
    pub fn suite(name: &str) -> Self {
        Self { suites: vec![name.to_owned()], ..Self::default() }
    }

    /// The suites to look for tests in.
    fn suites<'a>(&'a self, all: &'a Suites) -> Vec<&'a str> {
        let mut names = vec![CHECK, DEFAULT];
        if !self.suites.is_empty() {
            return self.suites.iter().map(String::as_str).collect();
        } else if self.full || self.filter.is_some() {
            names.extend(all.0.keys().map(String::as_str).filter(|name| ![CHECK, DEFAULT].contains(name)));
        }
        names.retain(|name| !(self.no_check && *name == CHECK));
        names
    }

    /// `driver` is `None` for a task.
    fn selects(&self, test: &str, driver: Option<Driver>) -> bool {
        self.filter.as_ref().is_none_or(|filter| test.contains(filter))
            && self.driver.is_none_or(|wanted| driver == Some(wanted))
    }
}

pub fn only_check(skips: &Skips) -> Result<()> {
    run(&Args { skips: *skips, ..Args::suite(CHECK) })
}

pub fn run(args: &Args) -> Result<()> {
    let (mut stages, mut results) = (Stages::default(), Results::default());
    let outcome = run_stages(args, &mut stages, &mut results);
    if args.list {
        return outcome;
    }
    println!("\n{stages}\nslipway: {}", results.counts);
    outcome.and_then(|()| results.verdict(args.skips.allow_skips))
}

fn run_stages(args: &Args, stages: &mut Stages, results: &mut Results) -> Result<()> {
    let text = fs::read_to_string(root().join(suites::FILE));
    let suites = Suites::parse(&text.with_context(|| format!("reading {}", suites::FILE))?)?;
    let names = args.suites(&suites);
    let checks = names.contains(&CHECK) && args.filter.is_none() && !args.list;
    // Before the builds, so that a typing error or a missing program costs no time.
    names.iter().try_for_each(|name| suites.get(name).map(drop))?;
    if checks {
        install(&unit::PROGRAMS, args.skips)?;
        check::lints(stages)?;
    }

    let programs = stages.run("compile the tests", Program::build_all)?;
    let groups = Group::list_all(&programs)?;
    let tests = groups.iter().flat_map(|group| &group.tests).map(String::as_str);
    suites.check(&tests.chain(tasks::ALL.map(|(name, _)| name)).collect::<Vec<_>>())?;
    let selections = names.iter().map(|name| Selection::new(args, name, &suites, &groups));
    let mut selections = selections.collect::<Result<Vec<_>>>()?;
    selections.retain(|selection| !selection.tests().is_empty());
    ensure!(!selections.is_empty(), "no test matches; `cargo xtask test --full --list` prints all names");
    if args.list {
        for selection in &selections {
            println!("{}: {}\n  {}", selection.name, selection.suite.about, selection.tests().join("\n  "));
        }
        return Ok(());
    }
    selections.iter().try_for_each(|selection| install(&selection.suite.programs, args.skips))?;

    if checks {
        let variables = stages.run("tools of unit tests", unit::prepare)?;
        *results += stages.run("unit tests", || unit::run(&programs, &variables))?;
        results.verdict(args.skips.allow_skips)?;
    }
    selections.iter().try_for_each(|selection| selection.run(stages, results))
}

fn install(programs: &[impl AsRef<str>], skips: Skips) -> Result<()> {
    match host_tools::install(programs) {
        Err(error) if skips.allow_skips => eprintln!("xtask: {error:#}"),
        outcome => outcome.context("preparing the host; --allow-skips runs the other tests")?,
    }
    Ok(())
}
