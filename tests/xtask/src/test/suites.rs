//! Reads `tests/suites.toml`, and decides which suite has a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::jobs::Job;
use crate::run::root;

pub const FILE: &str = "tests/suites.toml";
/// Part of `cargo xtask check`.
pub const CHECK: &str = "check";
/// Part of `cargo xtask test`.
pub const DEFAULT: &str = "default";

/// The head of the file explains the keys.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Suite {
    pub about: String,
    pub alias: Option<String>,
    pub weekly: bool,
    pub minutes: usize,
    pub roles: Vec<String>,
    pub media: Vec<String>,
    pub components: Vec<String>,
    pub fetch: Vec<String>,
    pub programs: Vec<String>,
    pub secure_boot: bool,
    pub release: bool,
    pub paths: Vec<String>,
    parallel: Vec<String>,
    tests: Vec<String>,
    alone: Vec<String>,
}

impl Suite {
    /// When the workflows run the suite.
    pub fn schedule(&self, name: &str) -> &'static str {
        match name {
            CHECK | DEFAULT => "on push",
            _ if self.weekly => "weekly",
            _ => "nightly",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Beside any other test.
    Parallel,
    /// One after another, beside other jobs.
    InOrder,
    /// One after another, while no other test runs.
    Alone,
}

#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct Suites(pub BTreeMap<String, Suite>);

/// The place of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place<'a> {
    pub suite: &'a str,
    pub mode: Mode,
}

impl Suites {
    pub fn load() -> Result<Self> {
        Self::parse(&fs::read_to_string(root().join(FILE)).with_context(|| format!("reading {FILE}"))?)
    }

    pub fn parse(text: &str) -> Result<Self> {
        toml::from_str(text).with_context(|| format!("reading {FILE}"))
    }

    pub fn get(&self, name: &str) -> Result<&Suite> {
        let names = || self.0.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        let renamed = || self.0.values().find(|suite| suite.alias.as_deref() == Some(name));
        self.0
            .get(name)
            .or_else(renamed)
            .with_context(|| format!("there is no suite {name:?}; the suites are {}", names()))
    }

    pub fn names(&self, is_wanted: impl Fn(&str, &Suite) -> bool) -> Vec<&str> {
        self.0.iter().filter(|(name, suite)| is_wanted(name, suite)).map(|(name, _)| name.as_str()).collect()
    }

    pub fn of(&self, jobs: &[Job]) -> impl Iterator<Item = &Suite> {
        jobs.iter().map(|job| &self.0[&job.suite])
    }

    /// The values of a list in the suites of all jobs, each once.
    pub fn union(&self, jobs: &[Job], list: fn(&Suite) -> &Vec<String>) -> Vec<&str> {
        BTreeSet::from_iter(self.of(jobs).flat_map(list).map(String::as_str)).into_iter().collect()
    }

    /// Each beginning of a name in the file.
    pub fn entries(&self) -> impl Iterator<Item = (&str, Place<'_>)> {
        self.0.iter().flat_map(|(suite, own)| {
            [(&own.parallel, Mode::Parallel), (&own.tests, Mode::InOrder), (&own.alone, Mode::Alone)]
                .into_iter()
                .flat_map(move |(entries, mode)| {
                    entries.iter().map(move |entry| (entry.as_str(), Place { suite, mode }))
                })
        })
    }

    /// The longest entry that the name begins with.
    fn entry(&self, test: &str) -> Option<(&str, Place<'_>)> {
        self.entries().filter(|(entry, _)| test.starts_with(entry)).max_by_key(|(entry, _)| entry.len())
    }

    pub fn place(&self, test: &str) -> Option<Place<'_>> {
        self.entry(test).map(|(_, place)| place)
    }

    /// Fails unless each test has one suite, and each entry a test.
    pub fn check(&self, tests: &[&str]) -> Result<()> {
        let mut errors = Vec::new();
        for (index, test) in tests.iter().enumerate() {
            if self.entry(test).is_none() {
                errors.push(format!("{test} is in no suite"));
            }
            if tests[..index].contains(test) {
                errors.push(format!("two tests have the name {test}"));
            }
        }
        for (entry, Place { suite, .. }) in self.entries() {
            if self.entries().filter(|(other, _)| *other == entry).count() > 1 {
                errors.push(format!("{suite}: {entry} is listed twice"));
            } else if !tests.iter().any(|test| self.entry(test).is_some_and(|(found, _)| found == entry)) {
                errors.push(format!("{suite}: {entry} selects no test"));
            } else if suite == DEFAULT && !tests.contains(&entry) {
                errors.push(format!(
                    "{suite}: {entry} is no whole name, so new tests would slow down every commit"
                ));
            }
        }
        ensure!(errors.is_empty(), "{FILE}:\n  {}", errors.join("\n  "));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "default.tests = ['ha::boots']\nfailover = { tests = ['ha::'], parallel = ['lb::'] }";
    const TESTS: [&str; 3] = ["ha::boots", "ha::survives", "lb::waits"];

    fn error(text: &str, tests: &[&str]) -> String {
        Suites::parse(text).unwrap().check(tests).unwrap_err().to_string()
    }

    #[test]
    fn the_longest_entry_decides_the_suite() {
        let suites = Suites::parse(TEXT).unwrap();
        suites.check(&TESTS).unwrap();
        let places = TESTS.map(|test| suites.place(test).map(|place| (place.suite, place.mode)));
        assert_eq!(
            places,
            [
                Some(("default", Mode::InOrder)),
                Some(("failover", Mode::InOrder)),
                Some(("failover", Mode::Parallel))
            ]
        );
    }

    #[test]
    fn a_test_without_a_suite_is_an_error() {
        assert!(error(TEXT, &[&TESTS[..], &["new::test"]].concat()).ends_with("new::test is in no suite"));
    }

    #[test]
    fn an_entry_without_a_test_is_an_error() {
        assert!(error(TEXT, &TESTS[..2]).ends_with("lb:: selects no test"));
        assert!(error(TEXT, &["ha::boots", "lb::waits"]).ends_with("ha:: selects no test"));
    }

    #[test]
    fn a_test_has_one_name_and_one_suite() {
        assert!(error(&format!("{TEXT}\nother.tests = ['lb::']"), &TESTS).contains("listed twice"));
        assert!(error(TEXT, &[&TESTS[..], &["lb::waits"]].concat()).contains("two tests"));
    }

    #[test]
    fn the_default_suite_names_each_of_its_tests() {
        assert!(error("default.tests = ['ha::']", &TESTS[..2]).contains("no whole name"));
    }

    #[test]
    fn the_workflows_run_all_other_suites() {
        let suites = Suites::load().unwrap();
        for (file, schedule) in [("suites.yml", "nightly"), ("weekly.yml", "weekly")] {
            let workflow = fs::read_to_string(root().join(".github/workflows").join(file)).unwrap();
            let listed = workflow.rsplit_once("suite:\n").unwrap().1.lines();
            let listed: Vec<&str> = listed.map_while(|line| line.trim().strip_prefix("- ")).collect();
            assert_eq!(listed, suites.names(|name, suite| suite.schedule(name) == schedule), "{file}");
        }
    }
}
