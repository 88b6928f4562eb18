//! Development tasks. They run ordinary tools and the real `slipway`, and print each command.

use anyhow::Result;
use clap::{Parser, Subcommand};

mod bench;
mod check;
mod conformance;
mod counts;
mod debian;
mod demo;
mod docker_archive;
mod fresh;
mod fuzz;
mod host_tools;
mod images;
mod mutants;
mod release;
mod repro;
mod run;
mod soak;
mod stages;
mod test;
mod tidy;

use counts::Counts;

/// Development tasks of Slipway.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run format and house checks, lints and unit tests, of Rust and Go
    Check(test::Skips),
    /// Run the unit tests and the suite `default`, or suites of tests/suites.toml
    Test(test::Args),
    /// Run the README's commands as a new user, without any cache of this computer
    Fresh(fresh::Args),
    /// Build images, boot four machines and send a request to a pod
    Demo(demo::Args),
    /// Make the files of a release: images, archives, a Debian package, checksums, signature and SBOMs
    Release(release::Args),
    /// Build every image a second time in other surroundings, and compare the bytes
    Repro(repro::Args),
    /// Measure boot times, memory, image sizes and build times
    Bench(bench::Args),
    /// Run Kubernetes' conformance tests on a lab
    Conformance(conformance::Args),
    /// Break the service core in the ways of tests/mutants.toml, to see whether its tests notice
    Mutants(mutants::Args),
    /// Fuzz parsers of untrusted bytes
    Fuzz(fuzz::Args),
    /// Run random kills and restarts on one machine for half an hour
    Soak(soak::Args),
    #[command(name = repro::second_build::TASK, hide = true)]
    SecondBuild,
}

fn main() -> Result<()> {
    match Cli::parse().task {
        Task::Check(args) => test::only_check(&args),
        Task::Test(args) => test::run(&args),
        Task::Fresh(args) => fresh::run(&args),
        Task::Demo(args) => demo::run(&args),
        Task::Release(args) => release::run(&args),
        Task::Repro(args) => repro::run(&args).and_then(Counts::finish),
        Task::Fuzz(args) => fuzz::run(&args).and_then(Counts::finish),
        Task::Soak(args) => soak::run(&args),
        Task::SecondBuild => repro::second_build::enter(),
        Task::Bench(args) => bench::run(&args),
        Task::Conformance(args) => conformance::run(&args).and_then(Counts::finish),
        Task::Mutants(args) => mutants::run(&args),
    }
}
