//! Format, house rules and lints. The fastest checks run first.

use anyhow::Result;

use crate::run::{cargo, command, loud, root};
use crate::stages::Stages;
use crate::{host_tools, tidy};

pub fn lints(stages: &mut Stages) -> Result<()> {
    stages.run("format and house rules", || {
        loud(&mut cargo(&["fmt", "--all", "--check"]))?;
        tidy::run(&root())
    })?;
    stages.run("cargo deny", || {
        // Advisories need the internet and change without a commit, so a weekly workflow checks them.
        let checks = ["--all-features", "--log-level", "error", "check", "bans", "licenses", "sources"];
        loud(&mut command(&host_tools::cargo_deny()?.to_string_lossy(), checks))
    })?;
    stages.run("clippy", || {
        let clippy = ["clippy", "--quiet", "--workspace", "--all-targets"];
        loud(cargo(&clippy).args(["--", "--deny", "warnings"]))
    })
}

pub fn workflows() -> Result<()> {
    loud(&mut command(&host_tools::actionlint()?.to_string_lossy(), ["-oneline"]))
}
