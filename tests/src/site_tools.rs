//! Runs programs of Debian components on the host.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cli;

pub const COMPONENT: &str = "e2e-site-tools";

/// A program among a component's `files`, with the component's own libraries.
pub fn command(files: &Path, program: &str) -> Command {
    let libraries = files.join("usr/lib/x86_64-linux-gnu");
    let mut command = Command::new(libraries.join("ld-linux-x86-64.so.2"));
    command.arg("--library-path").arg(libraries).arg(files.join(program));
    command
}

/// The one of Slipway's images, because a minimal Debian has none.
pub fn mke2fs() -> Result<Command> {
    let files = cli::component("e2fsprogs")?;
    let mut mke2fs = command(&files, "usr/sbin/mke2fs");
    mke2fs.env("MKE2FS_CONFIG", files.join("etc/mke2fs.conf"));
    Ok(mke2fs)
}

pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
