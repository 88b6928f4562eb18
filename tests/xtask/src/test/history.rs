//! The commit at which each suite last passed on this computer. It outlives `cargo clean` and the checkout.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::{Context, Result};
use jiff::Timestamp;

/// A directory with one line of text per suite, each in a file, so that runs in several checkouts need no lock.
#[derive(Debug)]
pub struct History(PathBuf);

impl History {
    pub fn of_user() -> Result<Self> {
        let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")));
        Ok(Self(state.context("neither XDG_STATE_HOME nor HOME is set")?.join("slipway/suites")))
    }

    pub fn record(&self, suite: &str, commit: &str, seconds: u64) -> Result<()> {
        let line = format!("{commit} {} {:>3} min\n", Timestamp::now().strftime("%F"), seconds.div_ceil(60));
        fs::create_dir_all(&self.0)
            .and_then(|()| fs::write(self.0.join(suite), line))
            .with_context(|| format!("recording the pass of {suite} in {}", self.0.display()))
    }

    pub fn last_pass(&self, suite: &str) -> String {
        fs::read_to_string(self.0.join(suite)).as_deref().map_or("never", str::trim).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_suite_keeps_its_last_pass() {
        let state = tempfile::tempdir().unwrap();
        let history = History(state.path().join("suites"));
        history.record("boot", "older", 1).unwrap();
        history.record("boot", "newer", 61).unwrap();
        let line = history.last_pass("boot");
        assert!(line.starts_with("newer 20") && line.ends_with(" 2 min"), "{line}");
        assert_eq!(history.last_pass("docs"), "never");
    }
}
