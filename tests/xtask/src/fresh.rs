//! `cargo xtask fresh`: runs the README's commands as a new user, in a clone of the last commit.

use std::fs;

use anyhow::{Context, Result, ensure};
use e2e::new_user::{ASK_A_POD, NewUser};

use crate::bench::{Seconds, measure};

const LAB_UP: &str = "cargo run -- lab up";
const TEST: &str = "cargo xtask test";
const SLIPWAY: &str = "slipway() { target/debug/slipway \"$@\"; }";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Stay root. Default for root: run the commands as the user `nobody`
    #[arg(long)]
    root: bool,
    /// Leave out the README's test command
    #[arg(long)]
    no_tests: bool,
    /// Compile `slipway` in a step of its own, and log the CPU time of each component
    #[arg(long)]
    by_part: bool,
    /// Give the user this cache of components
    #[arg(long, value_name = "DIR|URL", requires = "cache_key")]
    cache: Option<String>,
    /// Public key of the cache, as `slipway cache fill` prints it
    #[arg(long, value_name = "KEY", requires = "cache")]
    cache_key: Option<String>,
    /// Keep the user's files. Default: only after a failure
    #[arg(long)]
    keep: bool,
}

pub fn run(args: &Args) -> Result<()> {
    let mut user = NewUser::create(args.root)?;
    println!("xtask: the new user's home is {}", user.home().display());
    // Hard links would give the new user the objects of this repository.
    user.prepare(r#"git clone --quiet --no-hardlinks . "$1/slipway"; git --no-pager log -1 --oneline"#)?;
    let outcome = follow_readme(&user, args);
    if outcome.is_err() {
        // Fails if no lab runs.
        let _ = shell(&user, args, &format!("{SLIPWAY}; slipway lab down"));
    }
    if args.keep || outcome.is_err() {
        user.keep();
        println!("xtask: keeping {}", user.home().display());
    }
    outcome
}

fn follow_readme(user: &NewUser, args: &Args) -> Result<()> {
    let readme = fs::read_to_string(user.home().join("slipway/README.md")).context("reading the README")?;
    let mut table = "| command | s | CPU s, without machines |\n|---|---|---|\n".to_owned();
    let commands = commands(&readme)?.into_iter().flat_map(|command| match command {
        TEST if args.no_tests => vec![],
        LAB_UP if args.by_part => vec!["cargo run -- --version", "cargo run -- lab up -v"],
        _ => vec![command],
    });
    for command in commands {
        println!("== {command}");
        let Seconds { elapsed, cpu } =
            measure(|| shell(user, args, command)).with_context(|| format!("running `{command}`"))?;
        println!("== {command}: {elapsed:.0} s, {cpu:.0} CPU s");
        table += &format!("| `{command}` | {elapsed:.0} | {cpu:.0} |\n");
        if command.starts_with(LAB_UP) {
            shell(user, args, &format!("{SLIPWAY}\n{ASK_A_POD}")).context("asking a pod")?;
        }
    }
    print!("\n{table}");
    Ok(())
}

fn shell(user: &NewUser, args: &Args, script: &str) -> Result<()> {
    let mut shell = user.shell(script);
    if let (Some(cache), Some(key)) = (&args.cache, &args.cache_key) {
        shell
            .env("SLIPWAY_CACHE", fs::canonicalize(cache).unwrap_or_else(|_| cache.into()))
            .env("SLIPWAY_CACHE_KEY", key);
    }
    let status = shell.current_dir(user.home().join("slipway")).status().context("starting bash")?;
    ensure!(status.success(), "it ended with {status}");
    Ok(())
}

/// The lines of all `sh` blocks, without comments.
fn commands(readme: &str) -> Result<Vec<&str>> {
    let lines = readme.split("```").filter_map(|block| block.strip_prefix("sh\n")).flat_map(str::lines);
    let commands: Vec<&str> = lines.filter_map(|line| line.split(" #").next()).map(str::trim).collect();
    ensure!(
        commands.first() == Some(&LAB_UP) && commands.contains(&TEST),
        "the README must begin with `{LAB_UP}`, and have `{TEST}`"
    );
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::run::cargo;

    #[test]
    fn the_readme_has_both_commands_and_no_placeholders() {
        let commands = commands(include_str!("../../../README.md")).unwrap();
        assert!(!commands.concat().contains(|c: char| c.is_uppercase() || "$<".contains(c)), "{commands:?}");
    }

    /// Cargo compiles a crate and all its dependents again for another set of features.
    #[test]
    fn tests_use_the_crates_of_cargo_run_with_the_same_features() {
        let [run, test] = ["--edges=normal,build", "--edges=normal,build,dev"].map(|edges| {
            let output =
                cargo(&["tree", "--locked", "--prefix=none", "--format={p} {f}", edges]).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            let text = String::from_utf8(output.stdout).unwrap();
            BTreeSet::from_iter(text.lines().map(|line| line.replace(" (*)", "")))
        });
        let changed = Vec::from_iter(run.difference(&test));
        assert!(changed.is_empty(), "add the features of tests to xtask's dependencies: {changed:#?}");
    }
}
