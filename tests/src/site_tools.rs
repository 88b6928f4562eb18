//! Runs programs of Debian components on the host.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

pub const COMPONENT: &str = "e2e-site-tools";

/// A program among a component's `files`, with the component's own libraries.
pub fn command(files: &Path, program: &str) -> Command {
    let libraries = files.join("usr/lib/x86_64-linux-gnu");
    let mut command = Command::new(libraries.join("ld-linux-x86-64.so.2"));
    command.arg("--library-path").arg(libraries).arg(files.join(program));
    command
}

pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
