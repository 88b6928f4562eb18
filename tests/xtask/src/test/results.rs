//! The results of tests, and the verdict on a run.
//!
//! A test that cannot run on this host prints `SKIPPED: reason` and returns. Its program counts it as passed.

use std::ops::AddAssign;

use anyhow::{Result, ensure};

use crate::counts::Counts;

pub const SKIPPED: &str = "SKIPPED: ";
/// Begins the only reason that an installation cannot remove.
const NEEDS_ROOT: &str = "only root ";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Results {
    pub counts: Counts,
    /// Names of tests, or of their programs.
    pub failures: Vec<String>,
    /// Reasons.
    pub skips: Vec<String>,
    /// Reasons of skips that do not fail the run.
    pub excused: Vec<String>,
}

impl Results {
    pub fn of(name: &str, passed: bool) -> Self {
        let failures = if passed { Vec::new() } else { vec![name.to_owned()] };
        Self { counts: Counts::of(passed), failures, ..Self::default() }
    }

    /// Counts passed tests as skipped. One test can give several reasons.
    pub fn skip(&mut self, reasons: Vec<String>) {
        let skipped = reasons.len().min(self.counts.passed);
        self.counts.passed -= skipped;
        self.counts.skipped += skipped;
        self.skips.extend(reasons);
    }

    pub fn excuse_skips(&mut self) {
        self.excused.append(&mut self.skips);
    }

    pub fn verdict(&self, allow_skips: bool) -> Result<()> {
        ensure!(self.failures.is_empty(), "tests failed:\n  {}", self.failures.join("\n  "));
        let skips: Vec<&str> =
            self.skips.iter().map(String::as_str).filter(|reason| !reason.starts_with(NEEDS_ROOT)).collect();
        ensure!(
            allow_skips || skips.is_empty(),
            "tests did not run; install what they lack, or use --allow-skips:\n  {}",
            skips.join("\n  ")
        );
        ensure!(self.counts.passed > 0, "no test ran");
        Ok(())
    }
}

/// An ordinary user cannot install the reference programs of unit tests. `ci` is the value of the variable `CI`.
pub fn may_skip_unit_tests(is_root: bool, ci: Option<&str>) -> bool {
    !is_root && !matches!(ci, Some("true" | "1"))
}

impl AddAssign for Results {
    fn add_assign(&mut self, other: Self) {
        self.counts += other.counts;
        self.failures.extend(other.failures);
        self.skips.extend(other.skips);
        self.excused.extend(other.excused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_skip(reason: &str) -> Results {
        let mut results = Results::of("a", true);
        results += Results::of("b", true);
        results.skip(vec![reason.to_owned()]);
        results
    }

    #[test]
    fn a_missing_tool_fails_the_run_unless_skips_are_allowed() {
        let results = with_skip("no sfdisk here");
        assert_eq!(results.counts, Counts { passed: 1, failed: 0, skipped: 1 });
        assert!(results.verdict(false).unwrap_err().to_string().ends_with("no sfdisk here"));
        results.verdict(true).unwrap();
    }

    #[test]
    fn only_ordinary_users_outside_ci_may_skip_unit_tests() {
        assert!(may_skip_unit_tests(false, None));
        assert!(!may_skip_unit_tests(true, None) && !may_skip_unit_tests(false, Some("true")));
        let mut results = with_skip("no sfdisk here");
        results.excuse_skips();
        results.verdict(false).unwrap();
        results += with_skip("a later test of a suite");
        assert!(results.verdict(false).unwrap_err().to_string().ends_with("of a suite"));
    }

    #[test]
    fn ordinary_users_can_pass() {
        with_skip("only root can change owners").verdict(false).unwrap();
    }

    #[test]
    fn a_run_without_a_passed_test_fails() {
        assert!(Results::default().verdict(true).is_err());
        assert!(Results::of("a", false).verdict(true).unwrap_err().to_string().ends_with(" a"));
    }
}
