//! Builds an earlier release from git's history, in `target/releases/`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cli;

/// The sources and the `slipway` program of the release.
#[derive(Debug)]
pub struct Release {
    pub root: PathBuf,
    pub program: PathBuf,
}

impl Release {
    pub fn build(commit: &str) -> Result<Self> {
        let root = cli::root().join("target/releases").join(commit);
        if !root.exists() {
            let partial = root.with_extension("partial");
            let script = "rm -rf \"$1\" && mkdir -p \"$1\" && git archive \"$0\" | tar -x -C \"$1\" && mv \"$1\" \"$2\"";
            let mut extract = Command::new("bash");
            extract.args(["-o", "pipefail", "-c", script, commit]).args([&partial, &root]);
            run(extract.current_dir(cli::root())).context("extracting the release from git's history")?;
        }
        let kept = root.with_extension("bin");
        let program = kept.join("slipway");
        if !program.exists() {
            let mut build = Command::new("cargo");
            // The releases share most crates, and their tests run one after another.
            build.args(["build", "--package", "slipway", "--target-dir", "../target"]).current_dir(&root);
            run(&mut build).context("building the release")?;
            let partial = program.with_extension("partial");
            fs::create_dir_all(&kept)
                .and_then(|()| fs::copy(root.join("../target/debug/slipway"), &partial))
                .and_then(|_| fs::rename(&partial, &program))
                .context("keeping the release's program")?;
        }
        Ok(Self { program, root })
    }

    pub fn slipway(&self, arguments: &[&str]) -> Result<()> {
        run(Command::new(&self.program).args(arguments).current_dir(&self.root))
    }
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status().context("starting the program")?;
    ensure!(status.success(), "{command:?} ended with {status}");
    Ok(())
}
