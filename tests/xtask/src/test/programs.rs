//! The test programs that cargo builds, and the tests that belong to suites.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::host_tools;
use crate::images::Driver;
use crate::run::{build_slipway_for_tests, command, slipway_path};

/// Programs that have tests of suites when `SLIPWAY` is set.
const OF_SUITES: [(&str, Driver); 5] = [
    ("go", Driver::Uml),
    ("pid1", Driver::Uml),
    ("dhcp_servers", Driver::Uml),
    ("booted", Driver::Uml),
    ("booted", Driver::Qemu),
];
const WITHOUT_UNIT_TESTS: [&str; 3] = ["booted", "go", "pid1"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    pub name: String,
    path: PathBuf,
    package: PathBuf,
}

/// A program with the driver that selects its tests.
#[derive(Debug)]
pub struct Group {
    program: Program,
    pub driver: Driver,
    /// In the order in which they run.
    pub tests: Vec<String>,
}

impl Program {
    pub fn build_all() -> Result<Vec<Self>> {
        Ok(build_slipway_for_tests()?.lines().filter_map(Self::from_message).collect())
    }

    fn from_message(line: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(line).ok()?;
        (message["profile"]["test"] == true).then_some(())?;
        Some(Self {
            name: message["target"]["name"].as_str()?.to_owned(),
            path: message["executable"].as_str()?.into(),
            package: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
        })
    }

    pub fn has_unit_tests(&self) -> bool {
        !WITHOUT_UNIT_TESTS.contains(&self.name.as_str())
    }

    /// As `cargo test` starts it.
    pub fn command(&self) -> Command {
        let mut command = command(&self.path.to_string_lossy(), [""; 0]);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command.env("PATH", host_tools::search_path()).env_remove("SLIPWAY");
        // Tests must not load Debian's snapshot archive, so xtask fetches their sources before.
        command.env("SLIPWAY_DEBIAN_SNAPSHOT", "off");
        command
    }
}

impl Group {
    pub fn list_all(programs: &[Program]) -> Result<Vec<Self>> {
        let list = |(name, driver)| {
            let program = programs.iter().find(|program| program.name == name);
            let program = program.with_context(|| format!("cargo has built no test program {name}"))?.clone();
            let mut group = Self { program, driver, tests: Vec::new() };
            let output =
                group.command().arg("--list").output().with_context(|| format!("starting {name}"))?;
            ensure!(output.status.success(), "{name} --list: {}", String::from_utf8_lossy(&output.stderr));
            let text = String::from_utf8_lossy(&output.stdout);
            // A line is `[KIND] NAME: test`, where the kind is optional.
            let names = text.lines().filter_map(|line| line.strip_suffix(": test")?.rsplit(' ').next());
            group.tests = names.map(str::to_owned).collect();
            Ok(group)
        };
        OF_SUITES.into_iter().map(list).collect()
    }

    fn command(&self) -> Command {
        let mut command = self.program.command();
        command.env("SLIPWAY", slipway_path()).env("SLIPWAY_DRIVER", self.driver.as_str());
        command
    }

    /// Runs only `tests`, and prints events as JSON. A program takes one name to run, but many to skip.
    pub fn command_for(&self, tests: &[&str]) -> Command {
        let mut command = self.command();
        command.args(["--format=json", "--test-threads=1", "--exact"]);
        for other in self.tests.iter().filter(|test| !tests.contains(&test.as_str())) {
            command.args(["--skip", other]);
        }
        command
    }
}
