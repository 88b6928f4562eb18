//! A cache of built components, in a directory or on a static web server. `docs/develop/cache.md` describes its files.
//!
//! The index maps a component's input key to the digest of an archive. A pinned digest or a signature verifies the
//! index, so the server needs no trust.

use std::fmt;
use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context as _, Result, bail, ensure};
use image_format::Digest;
use trust::envelope::PublicKey;

use crate::store::{Downloader, Store, without_credentials};

mod archive;
mod fill;
mod index;
mod restore;

pub use fill::{Filled, Writer};
pub(crate) use restore::restore;

/// Whether builds accept components that another computer has built.
#[derive(Debug, Clone, Default)]
pub enum Policy {
    /// Accept those that earlier commands took from a cache.
    #[default]
    Stored,
    /// Also ask this cache for missing ones.
    Ask(Location, Trust),
    Never,
}

/// How the index is verified.
#[derive(Debug, Clone)]
pub enum Trust {
    Digest(Digest),
    Keys(Vec<PublicKey>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    Directory(PathBuf),
    /// Without a final slash.
    Url(String),
}

impl FromStr for Location {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.split_once("://") {
            Some(("http" | "https", _)) => Ok(Self::Url(text.trim_end_matches('/').to_owned())),
            Some(("file", path)) => Ok(Self::Directory(path.into())),
            Some(_) => bail!("the cache {text} is neither a directory nor an http:// or https:// URL"),
            None => Ok(Self::Directory(text.into())),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Url(url) => without_credentials(url).fmt(f),
        }
    }
}

impl Location {
    /// Returns a private copy of a file, which cannot change between its verification and its use.
    fn copy(&self, name: &str, limit: u64, store: &Store) -> Result<File> {
        let mut copy =
            tempfile::tempfile_in(store.root().join("tmp")).context("creating a file in the store")?;
        match self {
            Self::Url(url) => Downloader::new(store)?.save(&format!("{url}/{name}"), limit, &mut copy)?,
            Self::Directory(directory) => {
                let path = directory.join(name);
                let size =
                    File::open(&path).and_then(|file| std::io::copy(&mut file.take(limit + 1), &mut copy));
                let size = size.with_context(|| format!("copying {}", path.display()))?;
                ensure!(size <= limit, "{} has more than {limit} bytes", path.display());
            }
        }
        copy.rewind()?;
        Ok(copy)
    }

    fn read(&self, name: &str, limit: u64, store: &Store) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.copy(name, limit, store)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}
