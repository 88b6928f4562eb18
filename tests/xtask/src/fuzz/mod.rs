//! `cargo xtask fuzz`: fuzzes parsers of untrusted bytes with libFuzzer.
//!
//! New inputs are collected in `target/fuzz/corpus`. A small selection goes to `tests/fuzz/corpus`, which the unit tests read.

mod corpus;
mod report;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::counts::Counts;
use crate::run::{cargo, loud, root, target_dir};
use report::Report;

/// One file per target.
const TARGETS: &str = "tests/fuzz/src/targets";
/// With an explicit target, cargo does not instrument build scripts and procedural macros.
const PLATFORM: &str = "x86_64-unknown-linux-gnu";
/// The flags of `cargo fuzz --sanitizer none`.
const COVERAGE: [&str; 5] = [
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
];
/// Seconds per input.
const TIMEOUT: &str = "-timeout=30";
/// Longer inputs reach no new code.
const LENGTH: &str = "-max_len=2048";
const MEMORY: &str = "-rss_limit_mb=1024";

#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Targets to run. Default: all
    targets: Vec<String>,
    /// Number of inputs for each target
    #[arg(long, conflicts_with = "seconds")]
    runs: Option<u64>,
    /// Seconds for each target. Default: 60
    #[arg(long)]
    seconds: Option<u64>,
    /// Run one target with this file, to reproduce a crash
    #[arg(long, conflicts_with_all = ["runs", "seconds"])]
    input: Option<PathBuf>,
    /// Don't change tests/fuzz/corpus
    #[arg(long)]
    no_keep: bool,
}

/// Runs all targets, even if one fails.
pub fn run(args: &Args) -> Result<Counts> {
    let all = targets(&root().join(TARGETS))?;
    let chosen = if args.targets.is_empty() { &all } else { &args.targets };
    for name in chosen {
        ensure!(all.contains(name), "unknown target {name}; the targets are {}", all.join(", "));
    }
    let program = build()?;
    if let Some(input) = &args.input {
        let [name] = &chosen[..] else { bail!("--input needs the name of one target") };
        loud(Command::new(&program).env("FUZZ_TARGET", name).arg(input))?;
        return Ok(Counts { passed: 1, ..Counts::default() });
    }
    let mut counts = Counts::default();
    println!(
        "{:<15} {:>11} {:>9} {:>7} {:>9} {:>6}",
        "target", "inputs", "per s", "edges", "features", "corpus"
    );
    for name in chosen {
        let files = TargetFiles::new(name)?;
        let report = files.fuzz(&program, args)?;
        println!("{name:<15} {report}");
        match files.crash()? {
            Some(input) => {
                counts.failed += 1;
                println!("{name}: {}", report.panic.as_deref().unwrap_or("failed without a panic"));
                println!("  input:   {}", input.display());
                println!("  again:   cargo xtask fuzz {name} --input {}", input.display());
                println!("  log:     {}", files.log.display());
            }
            None if report.ended_well => counts.passed += 1,
            None => bail!("fuzzing {name} ended early: see {}", files.log.display()),
        }
        if !args.no_keep {
            corpus::update(&program, &files)?;
        }
    }
    Ok(counts)
}

fn targets(directory: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("listing {}", directory.display()))? {
        let path = entry.with_context(|| format!("listing {}", directory.display()))?.path();
        names.extend(path.file_stem().and_then(|stem| stem.to_str()).map(str::to_owned));
    }
    names.retain(|name| name != "mod");
    names.sort();
    Ok(names)
}

/// Uses a separate target directory, because all dependencies are instrumented.
fn build() -> Result<PathBuf> {
    let directory = target_dir().join("fuzz");
    let mut build = cargo(&["build", "--quiet", "--profile", "fuzz", "--target", PLATFORM]);
    build.args(["--package", "fuzz", "--features", "libfuzzer", "--bin", "fuzz"]);
    build.env("RUSTFLAGS", COVERAGE.join(" ")).env("CARGO_TARGET_DIR", &directory);
    loud(&mut build)?;
    Ok(directory.join(PLATFORM).join("fuzz/fuzz"))
}

/// The files of a target.
struct TargetFiles {
    name: String,
    /// All inputs that were found on this host.
    found: PathBuf,
    /// The selection in the checkout.
    kept: PathBuf,
    /// Examples, written by the target.
    seeds: PathBuf,
    crashes: PathBuf,
    log: PathBuf,
}

impl TargetFiles {
    fn new(name: &str) -> Result<Self> {
        let work = target_dir().join("fuzz");
        let at = |kind: &str| work.join(kind).join(name);
        let files = Self {
            name: name.to_owned(),
            found: at("corpus"),
            kept: root().join("tests/fuzz/corpus").join(name),
            seeds: at("seeds"),
            crashes: at("crashes"),
            log: at("log").with_extension("txt"),
        };
        for directory in [&files.seeds, &files.crashes] {
            if directory.exists() {
                fs::remove_dir_all(directory).with_context(|| format!("removing {}", directory.display()))?;
            }
        }
        for directory in [&files.found, &files.kept, &files.seeds, &files.crashes] {
            fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
        }
        if let Some(directory) = files.log.parent() {
            fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
        }
        Ok(files)
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env("FUZZ_TARGET", &self.name);
        command
    }

    fn fuzz(&self, program: &Path, args: &Args) -> Result<Report> {
        let log = File::create(&self.log).with_context(|| format!("writing {}", self.log.display()))?;
        let mut command = self.command(program);
        command.env("FUZZ_SEEDS", &self.seeds).args([TIMEOUT, LENGTH, MEMORY, "-print_final_stats=1"]);
        command.arg(format!("-artifact_prefix={}/", self.crashes.display()));
        command.arg(match (args.runs, args.seconds) {
            (Some(runs), _) => format!("-runs={runs}"),
            (None, seconds) => format!("-max_total_time={}", seconds.unwrap_or(60)),
        });
        // libFuzzer writes new inputs to the first directory.
        command.args([&self.found, &self.kept, &self.seeds]);
        let out = log.try_clone().with_context(|| format!("writing {}", self.log.display()))?;
        let status = command.stdout(out).stderr(log).status().context("starting the fuzzer")?;
        let text = fs::read(&self.log).with_context(|| format!("reading {}", self.log.display()))?;
        Ok(Report::read(&String::from_utf8_lossy(&text), status.success()))
    }

    /// The input that crashed this run.
    fn crash(&self) -> Result<Option<PathBuf>> {
        let mut entries =
            fs::read_dir(&self.crashes).with_context(|| format!("listing {}", self.crashes.display()))?;
        let first = entries.next().transpose();
        Ok(first.with_context(|| format!("listing {}", self.crashes.display()))?.map(|entry| entry.path()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_in_targets_is_in_the_list() {
        let names = targets(&root().join(TARGETS)).unwrap();
        let list = fs::read_to_string(root().join(TARGETS).join("mod.rs")).unwrap();
        assert!(!names.is_empty());
        assert!(list.contains(&format!("targets! {{ {} }}", names.join(" "))), "{names:?}");
    }
}
