//! Runs the unit tests, several programs at once.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result};

use super::pool;
use super::programs::Program;
use super::results::{Results, SKIPPED};
use crate::counts::Counts;
use crate::run::{component, loud, slipway};

/// Unit tests compare our results with those of these programs.
pub const PROGRAMS: [&str; 10] = [
    "cpio",
    "cryptsetup",
    "e2fsck",
    "mkfs.btrfs",
    "mkfs.vfat",
    "mkfs.xfs",
    "nft",
    "sfdisk",
    "unshare",
    "wipefs",
];

/// Downloads the locked programs that unit tests use. Returns the variables that name them.
pub fn prepare() -> Result<Vec<(&'static str, PathBuf)>> {
    let tools = ["--tools=erofs", "--tools=boot", "--tools=servers", "--tools=qemu", "--tools=go"];
    loud(slipway(&["fetch"])?.args(tools))?;
    component("ca-certificates")?;
    Ok(vec![("PROMTOOL_ROOT", component("promtool")?), ("HAPROXY_ROOT", component("haproxy")?)])
}

pub fn run(programs: &[Program], variables: &[(&str, PathBuf)]) -> Result<Results> {
    let programs: Vec<&Program> = programs.iter().filter(|program| program.has_unit_tests()).collect();
    pool::run(&programs, |program, _| {
        let (name, started) = (&program.name, Instant::now());
        let output = program.command().arg("--quiet").envs(variables.iter().cloned()).output();
        let output = output.with_context(|| format!("starting the tests of {name}"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let results = parse(name, &text, output.status.success());
        let shown = match results.failures.is_empty() && results.skips.is_empty() {
            true => text.trim_end().lines().last().unwrap_or_default().to_owned(),
            false => format!("{text}{}", String::from_utf8_lossy(&output.stderr)),
        };
        println!("{name}: {:.1} s\n{shown}", started.elapsed().as_secs_f64());
        Ok(results)
    })
}

fn parse(name: &str, output: &str, ended_well: bool) -> Results {
    let counts = output.lines().rev().find_map(Counts::parse);
    let mut results = Results { counts: counts.unwrap_or_default(), ..Results::default() };
    if counts.is_none() || !ended_well {
        results.failures.push(format!("unit tests of {name}"));
    }
    if results.counts.skipped > 0 {
        results.failures.push(format!("{name} has ignored tests, which no suite runs"));
    }
    results.skip(output.lines().filter_map(|line| line.strip_prefix(SKIPPED)).map(str::to_owned).collect());
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(passed: usize, ignored: usize) -> String {
        format!("test result: ok. {passed} passed; 0 failed; {ignored} ignored; 0 measured")
    }

    #[test]
    fn skipped_tests_do_not_count_as_passed() {
        let results = parse("a", &format!("....\nSKIPPED: no nft\n..\n{}", result(8, 0)), true);
        assert_eq!(results.counts, Counts { passed: 7, failed: 0, skipped: 1 });
        assert_eq!(results.skips, ["no nft"]);
        // One test printed two reasons.
        let results = parse("a", &format!("SKIPPED: a\nSKIPPED: b\n{}", result(1, 0)), true);
        assert_eq!(results.counts, Counts { passed: 0, failed: 0, skipped: 1 });
    }

    #[test]
    fn ignored_tests_and_programs_without_a_result_fail() {
        assert_eq!(parse("a", &result(1, 0), true).failures, [""; 0]);
        for (output, ended_well) in [(result(1, 1), true), (result(1, 0), false), ("...".to_owned(), true)] {
            assert_eq!(parse("a", &output, ended_well).failures.len(), 1, "{output}");
        }
    }
}
