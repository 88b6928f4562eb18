//! Whether real machines depend on a cluster's directory. Only a directory without them is shared with its lab.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Once;

use anyhow::{Context as _, Result};

use super::git;
use super::private_file::{self, Readers};

/// Git ignores it, so a clone begins as [`Usage::Unknown`].
const FILE: &str = "node-api/usage";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// Its configs have not left the directory.
    Labs,
    /// It is from an earlier release or in git, or its configs have been handed out.
    Unknown,
    /// A command has reached a machine outside a lab.
    Real,
}

impl Usage {
    pub fn of(directory: &Path) -> Result<Self> {
        let path = directory.join(FILE);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::Unknown),
            text => text.with_context(|| format!("reading {}", path.display()))?,
        };
        Ok(match text.trim() {
            "labs" if !git::is_encrypted(directory) => Self::Labs,
            "real" => Self::Real,
            _ => Self::Unknown,
        })
    }

    pub fn write(self, directory: &Path) -> Result<()> {
        let word = match self {
            Self::Labs => "labs\n",
            Self::Unknown => "unknown\n",
            Self::Real => "real\n",
        };
        private_file::write(&directory.join(FILE), word.as_bytes(), Readers::Everybody)
    }
}

/// For commands that hand configs to machines. A lab cannot change a read-only directory either, so errors do no harm.
pub fn note_export(directory: &Path) {
    if Usage::of(directory).is_ok_and(|usage| usage == Usage::Labs) {
        Usage::Unknown.write(directory).unwrap_or_else(|error| tracing::debug!("{error:#}"));
    }
}

/// Marks a directory when the first of its real machines has proved its identity.
#[derive(Debug)]
pub struct Contact(PathBuf, Once);

impl Contact {
    pub fn new(directory: &Path) -> Self {
        Self(directory.to_owned(), Once::new())
    }

    pub fn note(&self) {
        self.1.call_once(|| {
            if !Usage::of(&self.0).is_ok_and(|usage| usage == Usage::Real) {
                Usage::Real.write(&self.0).unwrap_or_else(|error| tracing::debug!("{error:#}"));
            }
        });
    }
}
