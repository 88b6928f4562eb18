//! The store: downloads, unpacked trees and builds, found by digest or cache key.
//!
//! Files and directories appear by rename after their contents are on disk, so the store survives a crash at any moment,
//! and several processes can share it.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use image_format::Digest;
use sha2::Digest as _;

pub mod blob;
pub mod download;
pub mod entry;
mod rate_limit;

pub use download::{Downloader, Origin, RemoteFile, without_credentials};
pub use entry::{Area, Entry, EntryWriter};

/// Clones share the directory.
#[derive(Debug, Clone)]
pub struct Store {
    root: PathBuf,
}

/// Adds the action and its path to an I/O error, for `map_err`.
fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> anyhow::Error {
    let path = path.to_path_buf();
    move |error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => anyhow!(
            "{action} {}: the disk that holds the store is full; free some space or name another place with \
             --store DIR, then run the command again",
            path.display()
        ),
        _ => anyhow::Error::new(error).context(format!("{action} {}", path.display())),
    }
}

impl Store {
    /// Opens the store and creates missing directories.
    pub fn open(root: &Path) -> Result<Self> {
        let root = std::path::absolute(root).map_err(failed("finding", root))?;
        for directory in
            ["blobs/sha256", "partial", "trees", "built", "cached", "packs", "images", "go", "locks", "tmp"]
        {
            let path = root.join(directory);
            std::fs::create_dir_all(&path).map_err(failed("creating", &path))?;
        }
        Ok(Self { root })
    }

    /// `$XDG_CACHE_HOME/slipway` or `~/.cache/slipway`.
    pub fn default_directory() -> Result<PathBuf> {
        let set = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        set("XDG_CACHE_HOME")
            .or_else(|| set("HOME").map(|home| home.join(".cache")))
            .map(|cache| cache.join("slipway"))
            .context("there is no directory for the store: set HOME, SLIPWAY_STORE or --store DIR")
    }

    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// `GOMODCACHE`
    #[must_use]
    pub fn go_modules(&self) -> PathBuf {
        self.root.join("go/mod")
    }

    /// `GOCACHE`
    #[must_use]
    pub fn go_cache(&self) -> PathBuf {
        self.root.join("go/cache")
    }
}

/// Computes cache keys from labelled inputs.
#[derive(Debug, Clone)]
pub struct KeyHasher(sha2::Sha256);

impl KeyHasher {
    /// `kind` names the outputs. Change it when equal inputs give other outputs.
    #[must_use]
    pub fn new(kind: &str) -> Self {
        Self(sha2::Sha256::new()).field("kind", kind)
    }

    #[must_use]
    pub fn field(mut self, label: &str, value: impl AsRef<[u8]>) -> Self {
        for part in [label.as_bytes(), value.as_ref()] {
            self.0.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_le_bytes());
            self.0.update(part);
        }
        self
    }

    #[must_use]
    pub fn finish(self) -> Digest {
        Digest::from_bytes(self.0.finalize().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_depend_on_the_boundaries_between_inputs() {
        let one = KeyHasher::new("k").field("a", "bc").finish();
        let two = KeyHasher::new("k").field("ab", "c").finish();
        assert_ne!(one, two);
    }
}
