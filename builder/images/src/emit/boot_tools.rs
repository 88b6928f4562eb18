//! The tool set `boot`: boot loaders, and the programs that make media, run in the sandbox.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use machine_config::Arch;

use crate::sandbox::Sandbox;

/// Name of the tool set.
pub const TOOL_SET: &str = "boot";

#[derive(Debug, Clone)]
pub struct BootTools {
    tree: PathBuf,
    pub(super) arch: Arch,
    /// Has the boot loaders for `arch`.
    loaders: PathBuf,
    helper: Option<PathBuf>,
}

impl BootTools {
    /// `tree` is the unpacked tool set.
    #[must_use]
    pub fn new(tree: PathBuf) -> Self {
        Self { loaders: tree.clone(), tree, arch: Arch::default(), helper: None }
    }

    #[must_use]
    pub fn with_loaders(self, arch: Arch, loaders: PathBuf) -> Self {
        Self { arch, loaders, ..self }
    }

    /// The host path of a file for the machines' architecture.
    pub(super) fn loader(&self, path: &str) -> PathBuf {
        self.loaders.join(path)
    }

    /// Sets the sandbox's helper program, for tests.
    #[must_use]
    pub fn with_helper(self, program: &Path) -> Self {
        Self { helper: Some(program.to_owned()), ..self }
    }

    /// The host path of a file in the tool set.
    #[must_use]
    pub fn file(&self, path: &str) -> PathBuf {
        self.tree.join(path)
    }

    /// The cache key of the tool set.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        self.tree.file_name().unwrap_or_default().as_encoded_bytes()
    }

    /// Runs `command` and returns its output. The command sees `files` at the given paths and writes to `/out`, which
    /// is `out` on the host.
    pub fn run(&self, command: &[&str], files: &[(&Path, &str)], out: &Path) -> Result<String> {
        let work = tempfile::tempdir().context("creating a directory for a sandbox")?;
        let log = work.path().join("log");
        let mut sandbox = Sandbox::new(work.path())?;
        if let Some(helper) = &self.helper {
            sandbox.helper(helper);
        }
        sandbox.tools(&self.tree).writable(&std::path::absolute(out)?, "/out");
        for (file, path) in files {
            sandbox.readable(&std::path::absolute(file)?, path);
        }
        sandbox.run(command, "/build", &log)?;
        std::fs::read_to_string(&log).with_context(|| format!("reading {}", log.display()))
    }
}
