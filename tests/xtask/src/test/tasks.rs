//! Tasks of xtask that suites run as tests.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::events;
use super::results::Results;
use crate::run::{loud, slipway};
use crate::{check, conformance, release, repro};

pub type Task = (&'static str, fn() -> Result<()>);

pub const ALL: [Task; 9] = [
    ("workflows::actionlint_finds_no_error", check::workflows),
    ("repro::verify_builds_the_same_iso", || loud(&mut slipway(&["verify", "out/lb/lb.iso"])?)),
    ("repro::another_user_builds_the_same_load_balancer", || repro::run(&repro::Args::one_role())?.finish()),
    ("arm64::another_user_builds_the_same_load_balancer", || {
        repro::run(&repro::Args::one_role_for_arm64())?.finish()
    }),
    ("conformance::some_tests_of_each_area_pass", || conformance::run(&conformance::Args::quick())?.finish()),
    ("conformance::some_tests_pass_without_ipv4", || {
        conformance::run(&conformance::Args::quick_without_ipv4())?.finish()
    }),
    ("conformance::the_tests_of_dual_stack_pass", || {
        let counts = conformance::run(&conformance::Args::dual_stack())?;
        ensure!(counts.skipped == 0, "{} specs were skipped", counts.skipped);
        counts.finish()
    }),
    ("release::the_archive_boots_a_cluster_in_a_container", release::test_archive),
    ("release::the_debian_package_boots_a_cluster_in_a_container", release::test_package),
];

pub fn run(name: &str) -> Result<Results> {
    let (_, task) =
        ALL.iter().find(|task| task.0 == name).with_context(|| format!("finding the task {name}"))?;
    println!("test {name} ...");
    let started = Instant::now();
    let outcome = task().inspect_err(|error| println!("Error: {error:#}"));
    Ok(events::report(name, outcome.is_ok(), started.elapsed()))
}
