//! Follows a test program of a suite: prints each result with its time.

use std::io::{BufRead, BufReader};
use std::mem;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Deserialize;

use super::results::{Results, SKIPPED};

/// A line of `--format=json`.
#[derive(Debug, Deserialize)]
struct Event {
    event: String,
    /// `None` in events of the whole program.
    name: Option<String>,
    /// The error of a failed test.
    stdout: Option<String>,
}

/// `tests` are those that the command must report.
pub fn run(command: &mut Command, tests: &[&str]) -> Result<Results> {
    let program = command.get_program().display().to_string();
    let mut child = command.stdout(Stdio::piped()).spawn().with_context(|| format!("starting {program}"))?;
    let stdout = child.stdout.take().with_context(|| format!("reading the output of {program}"))?;
    let lines = BufReader::new(stdout).split(b'\n').map_while(Result::ok);
    let mut results = follow(lines.map(|line| String::from_utf8_lossy(&line).into_owned()), tests);
    let status = child.wait().with_context(|| format!("waiting for {program}"))?;
    if !status.success() && results.failures.is_empty() {
        results.failures.push(format!("{program} ended with {status}"));
    }
    Ok(results)
}

fn follow(lines: impl Iterator<Item = String>, tests: &[&str]) -> Results {
    let (mut results, mut open) = (Results::default(), tests.to_vec());
    let (mut started, mut skips) = (Instant::now(), Vec::new());
    for line in lines {
        match serde_json::from_str(&line) {
            Ok(Event { event, name: Some(name), .. }) if event == "started" => {
                println!("test {name} ...");
                started = Instant::now();
            }
            Ok(Event { event, name: Some(name), stdout }) => {
                open.retain(|test| *test != name);
                let mut own = report(&name, event == "ok", started.elapsed());
                own.skip(mem::take(&mut skips));
                results += own;
                print!("{}", stdout.unwrap_or_default());
            }
            Ok(_) => {}
            Err(_) => {
                skips.extend(line.strip_prefix(SKIPPED).map(str::to_owned));
                println!("{line}");
            }
        }
    }
    for test in open {
        results += Results::of(&format!("{test} has no result"), false);
    }
    results
}

pub fn report(name: &str, passed: bool, time: Duration) -> Results {
    println!("test {name} ... {} in {:.1} s", if passed { "ok" } else { "FAILED" }, time.as_secs_f64());
    Results::of(name, passed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counts::Counts;

    fn event(name: &str, event: &str) -> String {
        format!(r#"{{ "type": "test", "name": "{name}", "event": "{event}" }}"#)
    }

    #[test]
    fn only_tests_that_ran_to_their_end_pass() {
        let lines = [
            event("passes", "ok"),
            "SKIPPED: no tools".to_owned(),
            event("skips", "ok"),
            event("is_ignored", "ignored"),
            event("crashes", "started"),
        ];
        let results = follow(lines.into_iter(), &["passes", "skips", "is_ignored", "crashes"]);
        assert_eq!(results.counts, Counts { passed: 1, failed: 2, skipped: 1 });
        assert_eq!(results.failures, ["is_ignored", "crashes has no result"]);
        assert_eq!(results.skips, ["no tools"]);
    }
}
