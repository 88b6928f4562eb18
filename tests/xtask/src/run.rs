//! Runs programs from the root of the checkout, and prints each command.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

pub fn root() -> PathBuf {
    let mut root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.pop();
    root.pop();
    root
}

/// A command in the root of the checkout.
pub fn command<S: AsRef<OsStr>>(program: &str, args: impl IntoIterator<Item = S>) -> Command {
    let mut command = Command::new(program);
    command.args(args).current_dir(root());
    // `cargo run` sets these for xtask. Build scripts watch them, so cargo would compile again after each direct call.
    let is_of_xtask = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_of_xtask(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

pub fn cargo(args: &[&str]) -> Command {
    command(option_env!("CARGO").unwrap_or("cargo"), args)
}

/// Always the same packages and features: cargo compiles shared dependencies again for any other selection.
fn cargo_test(args: &[&str]) -> Command {
    cargo(&[&["test", "--workspace"], args].concat())
}

static SLIPWAY_IS_BUILT: OnceLock<()> = OnceLock::new();

/// The `slipway` of this checkout, built first if necessary.
pub fn slipway(args: &[&str]) -> Result<Command> {
    if SLIPWAY_IS_BUILT.get().is_none() {
        // With --package, cargo would choose other features, and compile most crates again.
        loud(&mut cargo(&["build", "--bin", "slipway"]))?;
        SLIPWAY_IS_BUILT.get_or_init(|| ());
    }
    Ok(command(&slipway_path().to_string_lossy(), args))
}

/// Builds `slipway` together with all tests, which need the same dependencies. Returns cargo's messages.
pub fn build_slipway_for_tests() -> Result<String> {
    let mut build =
        cargo_test(&["--quiet", "--tests", "--no-run", "--message-format=json-render-diagnostics"]);
    announce(&build);
    let output = build.stderr(Stdio::inherit()).output().context("starting cargo")?;
    ensure!(output.status.success(), "building the tests: cargo ended with {}", output.status);
    SLIPWAY_IS_BUILT.get_or_init(|| ());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Builds a component and returns the directory of its files.
pub fn component(name: &str) -> Result<PathBuf> {
    let output = slipway(&["--json", "build", "--component", name])?.output().context("starting slipway")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let directory = events.filter(|event| event["event"] == "built").find_map(|event| {
        event["directory"].as_str().map(|directory| PathBuf::from(directory).join("files"))
    });
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    directory
        .with_context(|| format!("slipway build --component {name} ended with {}: {stderr}", output.status))
}

pub fn slipway_path() -> PathBuf {
    target_dir().join("debug/slipway")
}

pub fn target_dir() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

fn announce(command: &Command) {
    let args: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
    eprintln!(
        "xtask: {} {}",
        PathBuf::from(command.get_program()).file_name().unwrap_or_default().display(),
        args.join(" ")
    );
}

/// Runs a command that prints to the terminal and must succeed.
pub fn loud(command: &mut Command) -> Result<()> {
    announce(command);
    let status = command.status().with_context(|| format!("starting {}", command.get_program().display()))?;
    if !status.success() {
        bail!("{} ended with {status}", command.get_program().display());
    }
    Ok(())
}

/// Runs a command that must succeed, and prints its output only if it fails.
pub fn quiet(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("starting {}", command.get_program().display()))?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
