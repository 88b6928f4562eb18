//! Runs selected specs with ginkgo, and prints each result.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::counts::Counts;

/// More than a small host has CPUs, because specs mostly wait.
const PROCESSES: &str = "5";
const POLL: Duration = Duration::from_millis(500);
const CONFORMANCE: &str = "Conformance";
/// Tests of network policies and dual stack are no conformance tests, so they only run when their names are given.
const NAMED: &str = "(Conformance || Feature: containsAny { NetworkPolicy, IPv6DualStack }) && !(Feature: containsAny SCTPConnectivity)";
/// Lines of a failure's message to print. The reports have all of them.
const MESSAGE_LINES: usize = 12;

#[derive(Debug, Default)]
pub struct Selection {
    pub serial: bool,
    /// Regular expressions. None selects all conformance tests, and no others.
    pub focus: Vec<String>,
    pub skip: Vec<String>,
    /// Of the whole run, as ginkgo writes it.
    pub timeout: &'static str,
}

/// A line of the file that the suite writes. The first has the number of selected specs.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Event {
    pub specs: Option<usize>,
    pub name: String,
    pub state: String,
    pub seconds: f64,
    pub message: String,
    pub location: String,
}

impl Event {
    fn counts(&self) -> Counts {
        match self.state.as_str() {
            "skipped" | "pending" => Counts { skipped: 1, ..Counts::default() },
            state => Counts::of(state == "passed"),
        }
    }

    /// The name, and the reason unless the spec passed.
    fn explained(&self) -> String {
        let mut text = format!("{}: {}", self.state, self.name);
        for line in self.message.lines().take(MESSAGE_LINES).chain([self.location.as_str()]) {
            text.push_str("\n    ");
            text.push_str(line);
        }
        text
    }
}

/// Runs the suite in `programs`, with `flags` for the suite. Writes `specs.jsonl`, `junit_01.xml` and `ginkgo.log` to
/// `results`.
pub fn run(selection: &Selection, programs: &Path, flags: &[String], results: &Path) -> Result<Vec<Event>> {
    let (events, log) = (results.join("specs.jsonl"), results.join("ginkgo.log"));
    let create = |path: &Path| File::create(path).with_context(|| format!("creating {}", path.display()));
    create(&events)?;
    let output = create(&log)?;
    let mut command = Command::new(programs.join("ginkgo"));
    command.args(arguments(selection)).arg(programs.join("e2e.test")).arg("--").args(flags);
    command.arg(format!("--report-dir={}", results.display())).env("E2E_EVENTS", &events);
    command.stderr(output.try_clone().context("sharing the log")?).stdout(output);
    let mut child = command.spawn().context("starting ginkgo")?;

    let file = File::open(&events).with_context(|| format!("opening {}", events.display()))?;
    let (mut file, mut line) = (BufReader::new(file), String::new());
    let (mut total, mut finished) = (0, Vec::new());
    let status = loop {
        let status = child.try_wait().context("waiting for ginkgo")?;
        // A line without an end is still being written.
        while file.read_line(&mut line).context("reading results")? > 0 && line.ends_with('\n') {
            let event: Event = serde_json::from_str(&line).context("parsing a result")?;
            line.clear();
            if let Some(specs) = event.specs {
                total = specs;
                continue;
            }
            finished.push(event);
            if let Some(Event { name, state, seconds, .. }) = finished.last() {
                println!("{}/{total} {state} {seconds:.0} s  {name}", finished.len());
            }
        }
        match status {
            Some(status) => break status,
            None => std::thread::sleep(POLL),
        }
    };
    let counts = count(&finished);
    if !status.success() && counts.failed == 0 {
        let text = fs::read_to_string(&log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let end = lines.get(lines.len().saturating_sub(30)..).unwrap_or_default().join("\n");
        bail!("ginkgo ended with {status}: {}\n{end}", log.display());
    }
    ensure!(!finished.is_empty(), "no test matches");
    for event in finished.iter().filter(|event| event.state != "passed") {
        println!("{}", event.explained());
    }
    Ok(finished)
}

pub fn count(finished: &[Event]) -> Counts {
    let mut counts = Counts::default();
    finished.iter().for_each(|event| counts += event.counts());
    counts
}

fn arguments(selection: &Selection) -> Vec<String> {
    let labels = if selection.focus.is_empty() { CONFORMANCE } else { NAMED };
    let (processes, serial) = if selection.serial { ("1", "Serial") } else { (PROCESSES, "!Serial") };
    let mut arguments = vec![
        format!("--procs={processes}"),
        format!("--label-filter={labels} && {serial}"),
        format!("--timeout={}", selection.timeout),
        // The time limits of tests are short for a busy host.
        "--flake-attempts=2".to_owned(),
        "--no-color".to_owned(),
    ];
    arguments.extend(selection.focus.iter().map(|focus| format!("--focus={focus}")));
    arguments.extend(selection.skip.iter().map(|skip| format!("--skip={skip}")));
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_counted_by_state() {
        let events: Vec<Event> = ["passed", "failed", "panicked", "timedout", "skipped", "passed"]
            .map(|state| Event { state: state.to_owned(), ..Event::default() })
            .into();
        assert_eq!(count(&events), Counts { passed: 2, failed: 3, skipped: 1 });
    }

    #[test]
    fn serial_specs_run_one_at_a_time() {
        let serial = arguments(&Selection { serial: true, ..Selection::default() });
        assert!(serial.contains(&"--procs=1".to_owned()), "{serial:?}");
        assert!(serial.contains(&"--label-filter=Conformance && Serial".to_owned()), "{serial:?}");
    }
}
