//! `cargo xtask conformance`: runs Kubernetes' conformance tests on a lab. tests/conformance.toml has the selection.

mod images;
mod specs;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use crate::counts::Counts;
use crate::images::{Driver, ROLES, build_images};
use crate::run::{build_slipway_for_tests, component, loud, root, slipway, target_dir};
use images::ImageSpec;
use specs::{Event, Selection};

const SUITE: &str = "tests/conformance.toml";
pub const LAB: &str = "conformance";

#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Run only some tests of each area, for about ten minutes
    #[arg(long, conflicts_with_all = ["serial", "focus"])]
    quick: bool,
    /// Run the tests that need the cluster for themselves. Default: all others
    #[arg(long)]
    serial: bool,
    /// Run only tests with a name that matches this regular expression
    #[arg(long, value_name = "REGEX")]
    focus: Option<String>,
    /// Use this running lab, with at least two workers. Default: boot a new one
    #[arg(long)]
    lab: Option<String>,
    /// Boot a cluster from this description, with at least two workers. The path starts at the checkout
    #[arg(long, value_name = "FILE", conflicts_with = "lab")]
    description: Option<String>,
    /// Directory for the results as JSON and JUnit, and ginkgo's log. Default: target/conformance
    #[arg(long, value_name = "DIR")]
    results: Option<PathBuf>,
}

impl Args {
    pub fn quick() -> Self {
        Self { quick: true, ..Self::default() }
    }

    pub fn dual_stack() -> Self {
        Self {
            focus: Some("IPv6DualStack".to_owned()),
            description: Some("tests/xtask/dual-stack.toml".to_owned()),
            ..Self::default()
        }
    }

    pub fn quick_without_ipv4() -> Self {
        Self { description: Some("tests/xtask/ipv6.toml".to_owned()), ..Self::quick() }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Suite {
    /// Names of the tests for `--quick`.
    quick: Vec<String>,
    skip: Vec<Skip>,
    image: Vec<ImageSpec>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Skip {
    name: String,
    reason: String,
}

pub fn run(args: &Args) -> Result<Counts> {
    let started = Instant::now();
    build_slipway_for_tests()?;
    let text = fs::read_to_string(root().join(SUITE)).with_context(|| format!("reading {SUITE}"))?;
    let suite: Suite = toml::from_str(&text).with_context(|| format!("reading {SUITE}"))?;
    let results = args.results.clone().unwrap_or_else(|| target_dir().join("conformance"));
    let results = std::path::absolute(results).context("finding the directory for results")?;
    fs::create_dir_all(&results).with_context(|| format!("creating {}", results.display()))?;

    if args.lab.is_none() {
        build_images(&[Driver::Uml], &ROLES)?;
    }
    let mut build = slipway(&["build", "--component", "e2e", "--component", "kubectl"])?;
    for name in images::COMPONENTS {
        build.args(["--component", name]);
    }
    loud(&mut build)?;
    let programs = component("e2e")?.join("usr/bin");
    let layout = target_dir().join("conformance-images");
    images::write(&suite.image, &image_names(&programs)?, &layout)?;

    let run = |lab: &str| {
        loud(slipway(&["lab", "load", "--lab", lab])?.arg(&layout))?;
        let flags = [
            format!("--kubeconfig={}", kubeconfig(lab)?),
            format!("--kubectl-path={}", component("kubectl")?.join("usr/bin/kubectl").display()),
            "--provider=skeleton".to_owned(),
            // Without it, specs that need two nodes are skipped.
            "--num-nodes=2".to_owned(),
            "--disable-log-dump".to_owned(),
        ];
        specs::run(&selection(args, &suite), &programs, &flags, &results)
    };
    let finished = if let Some(lab) = &args.lab {
        run(lab)?
    } else {
        let outcome = boot(args).and_then(|()| run(LAB));
        let stopped = loud(&mut slipway(&["lab", "down", LAB])?);
        let finished = outcome?;
        stopped?;
        finished
    };
    if args.quick {
        check_names(&suite.quick, &finished)?;
    } else {
        suite.skip.iter().for_each(|Skip { name, reason }| println!("not run: {name}: {reason}"));
    }
    println!("took {} min; results: {}", started.elapsed().as_secs().div_ceil(60), results.display());
    Ok(specs::count(&finished))
}

fn selection(args: &Args, suite: &Suite) -> Selection {
    let focus = if args.quick {
        suite.quick.iter().map(|name| pattern(name)).collect()
    } else {
        args.focus.iter().cloned().collect()
    };
    Selection {
        serial: args.serial,
        focus,
        skip: suite.skip.iter().map(|skip| pattern(&skip.name)).collect(),
        timeout: if args.quick { "30m" } else { "12h" },
    }
}

/// A regular expression for a test's name, which tags follow.
fn pattern(name: &str) -> String {
    let escape = |char: char| [char.is_ascii_punctuation().then_some('\\'), Some(char)];
    let escaped: String = name.chars().flat_map(escape).flatten().collect();
    format!(r"{escaped} \[")
}

/// A new release of Kubernetes may rename tests, which would then no longer run.
fn check_names(names: &[String], finished: &[Event]) -> Result<()> {
    let is_missing = |name: &&String| !finished.iter().any(|event| event.name.starts_with(*name));
    let missing: Vec<&str> = names.iter().filter(is_missing).map(String::as_str).collect();
    ensure!(missing.is_empty(), "{SUITE} names tests that do not exist: {}", missing.join("; "));
    Ok(())
}

/// All images that the suite can use.
fn image_names(programs: &Path) -> Result<Vec<String>> {
    let output = crate::run::command(&programs.join("e2e.test").to_string_lossy(), ["--list-images"])
        .output()
        .context("starting e2e.test")?;
    ensure!(output.status.success(), "e2e.test: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}

fn boot(args: &Args) -> Result<()> {
    let mut up = slipway(&["lab", "up", LAB, "--driver", Driver::Uml.as_str()])?;
    let Some(description) =
        args.description.as_deref().or(args.quick.then_some("tests/xtask/two-workers.toml"))
    else {
        return loud(up.args(["--topology", "ha"]));
    };
    let directory = target_dir().join("conformance-cluster");
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("removing {}", directory.display()))?;
    }
    loud(slipway(&["cluster", "new", description, "--output"])?.arg(&directory))?;
    loud(up.arg("--cluster").arg(directory))
}

fn kubeconfig(lab: &str) -> Result<String> {
    let output = slipway(&["--json", "lab", "status", lab])?.output().context("starting slipway")?;
    let status: Value = serde_json::from_slice(&output.stdout)
        .with_context(|| format!("lab {lab}: {}", String::from_utf8_lossy(&output.stderr).trim()))?;
    Ok(status["kubeconfig"].as_str().context("the lab has no kubeconfig")?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_for_regular_expressions() {
        assert_eq!(pattern("[sig-node] a (b)"), r"\[sig\-node\] a \(b\) \[");
    }

    #[test]
    fn a_renamed_test_is_an_error() {
        let finished = [Event { name: "Pods run [Conformance]".to_owned(), ..Event::default() }];
        check_names(&["Pods run".to_owned()], &finished).unwrap();
        let error = check_names(&["Pods stop".to_owned()], &finished).unwrap_err().to_string();
        assert!(error.ends_with("Pods stop"), "{error}");
    }
}
