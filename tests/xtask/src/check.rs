//! `cargo xtask check`: format, house rules, lints and unit tests. The fastest checks run first.

use anyhow::{Result, bail};

use crate::counts::Counts;
use crate::run::{
    FEATURES, build_slipway_for_tests, cargo, cargo_test, component, count_tests, loud, root, slipway,
};
use crate::tidy;

/// With `reference_tools`, tests use programs of other people, such as erofs-utils, Squid and promtool. They are downloaded first.
pub fn run(reference_tools: bool) -> Result<Counts> {
    loud(&mut cargo(&["fmt", "--all", "--check"]))?;
    tidy::run(&root())?;
    let clippy = ["clippy", "--quiet", "--workspace", "--all-targets", "--features", FEATURES];
    loud(cargo(&clippy).args(["--", "--deny", "warnings"]))?;
    let mut tests = cargo_test(&["--quiet", "--tests", "--no-fail-fast"]);
    if reference_tools {
        build_slipway_for_tests()?;
        loud(&mut slipway(&["fetch", "--tools=erofs", "--tools=boot", "--tools=servers", "--tools=qemu"])?)?;
        // No test is skipped for lack of a tool.
        tests.env("REFERENCE_TOOLS", "required");
        tests.env("PROMTOOL_ROOT", component("promtool")?).env("HAPROXY_ROOT", component("haproxy")?);
    }
    let (ended_well, counts) = count_tests(&mut tests)?;
    if !ended_well {
        bail!("unit tests: {counts}");
    }
    if counts.passed == 0 {
        bail!("no unit tests ran");
    }
    Ok(counts)
}
