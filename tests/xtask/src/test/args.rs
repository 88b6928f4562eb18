//! The options of `cargo xtask test`, and what they select.

use std::num::NonZeroUsize;

use super::suites::{CHECK, DEFAULT, Suite};
use crate::images::Driver;

#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Run only the tests with this text in their name, of any suite
    filter: Option<String>,
    /// Run this suite of tests/suites.toml. Repeat for several. Default: unit tests and the suite `default`
    #[arg(long = "suite", value_name = "NAME", group = "scope")]
    pub(super) suites: Vec<String>,
    /// Run lints, unit tests and all suites. Takes hours
    #[arg(long, group = "scope")]
    full: bool,
    /// Run the nightly suites: all but `check`, `default` and the weekly ones
    #[arg(long, group = "scope")]
    nightly: bool,
    /// Run the weekly suites, which spend most of their time in emulation
    #[arg(long, group = "scope")]
    weekly: bool,
    /// Also run the suites that cover the files changed since this commit. Default: HEAD
    #[arg(long, value_name = "REV", num_args = 0..=1, default_missing_value = "HEAD", group = "scope")]
    pub(super) changed: Option<String>,
    /// Also run all of `cargo xtask check`
    #[arg(long, conflicts_with = "no_check")]
    check: bool,
    /// Skip all of `cargo xtask check`, including the unit tests
    #[arg(long)]
    no_check: bool,
    /// Run only the tests on machines of this driver
    #[arg(long, value_enum)]
    driver: Option<Driver>,
    /// Run this many labs at once. Default: one per CPU, as far as free memory allows
    #[arg(long, short, value_name = "N")]
    pub(super) jobs: Option<NonZeroUsize>,
    /// Skip the tests that have already passed with the same files in the checkout
    #[arg(long = "continue")]
    pub(super) resume: bool,
    /// Print when each suite last passed on this computer. With a selection, also print its tests
    #[arg(long)]
    pub(super) list: bool,
    #[command(flatten)]
    pub(super) skips: Skips,
}

#[derive(Debug, Default, Clone, Copy, clap::Args)]
pub struct Skips {
    /// Succeed although tests cannot run for lack of a program on this host
    #[arg(long)]
    pub(super) allow_skips: bool,
}

impl Args {
    pub fn suite(name: &str) -> Self {
        Self { suites: vec![name.to_owned()], ..Self::default() }
    }

    fn leaves_out_default(&self) -> bool {
        self.nightly || self.weekly || !self.suites.is_empty()
    }

    pub(super) fn has_selection(&self) -> bool {
        self.leaves_out_default() || self.full || self.check || self.changed.is_some() || self.is_filtered()
    }

    pub(super) fn is_filtered(&self) -> bool {
        self.filter.is_some() || self.driver.is_some()
    }

    /// `is_touched` tells whether the suite covers a file of `--changed`.
    pub(super) fn selects_suite(&self, name: &str, suite: &Suite, is_touched: bool) -> bool {
        if name == CHECK && (self.check || self.no_check) {
            self.check
        } else if !self.suites.is_empty() {
            self.suites.iter().any(|wanted| wanted == name || suite.alias.as_ref() == Some(wanted))
        } else if self.nightly || self.weekly {
            ![CHECK, DEFAULT].contains(&name) && suite.weekly == self.weekly
        } else if self.changed.is_some() {
            name == DEFAULT || is_touched
        } else {
            name == DEFAULT || self.full || self.filter.is_some()
        }
    }

    /// `driver` is `None` for a task.
    pub(super) fn selects_test(&self, test: &str, driver: Option<Driver>) -> bool {
        self.filter.as_ref().is_none_or(|filter| test.contains(filter))
            && self.driver.is_none_or(|wanted| driver == Some(wanted))
    }

    pub(super) fn runs_lints(&self, selected: &[&str]) -> bool {
        self.check || selected.contains(&CHECK) && self.filter.is_none()
    }

    pub(super) fn runs_unit_tests(&self, selected: &[&str]) -> bool {
        self.runs_lints(selected) || !(self.no_check || self.leaves_out_default() || self.filter.is_some())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::test::suites::Suites;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn options_select_suites_lints_and_unit_tests() {
        let suites = Suites::parse("check = {}\ndefault = {}\nnew.alias = 'old'\ntpm.weekly = true").unwrap();
        for (options, expected) in [
            ("", "default unit"),
            ("--check", "check default lints unit"),
            ("--no-check", "default"),
            ("--suite check", "check lints unit"),
            ("--suite old --suite new", "new"),
            ("--full", "check default new tpm lints unit"),
            ("--full --no-check", "default new tpm"),
            ("--nightly", "new"),
            ("--weekly", "tpm"),
            ("--changed", "default tpm unit"),
            ("secret", "check default new tpm"),
        ] {
            let args = Cli::parse_from(format!("test {options}").split_whitespace()).args;
            let mut found = suites.names(|name, suite| args.selects_suite(name, suite, name == "tpm"));
            found.extend(args.runs_lints(&found).then_some("lints"));
            found.extend(args.runs_unit_tests(&found).then_some("unit"));
            assert_eq!(found.join(" "), expected, "{options}");
        }
    }
}
