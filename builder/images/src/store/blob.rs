//! Files of the store by their SHA-256.

use std::fs::{File, Permissions};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use sha2::{Digest as _, Sha256};

use super::entry::sync_directory;
use super::{Store, failed};

#[derive(Debug, thiserror::Error)]
#[error("expected sha256 {expected}, got {found}")]
pub struct WrongDigest {
    expected: Digest,
    found: Digest,
}

impl Store {
    #[must_use]
    pub fn blob_path(&self, digest: &Digest) -> PathBuf {
        let hex = digest.to_string();
        self.root.join("blobs/sha256").join(&hex[..2]).join(hex)
    }

    #[must_use]
    pub fn has_blob(&self, digest: &Digest) -> bool {
        self.blob_path(digest).is_file()
    }

    /// Finds a blob. `name` is for the error message.
    pub fn blob(&self, name: &str, digest: &Digest) -> Result<PathBuf> {
        let path = self.blob_path(digest);
        path.is_file()
            .then_some(path)
            .with_context(|| format!("{name} is not in the store (sha256 {digest}): run `slipway fetch`"))
    }

    /// Adds a blob.
    pub fn keep(&self, bytes: &[u8]) -> Result<Digest> {
        let digest = Digest::of(bytes);
        if !self.has_blob(&digest) {
            self.receive(bytes, &digest)?;
        }
        Ok(digest)
    }

    /// Adds a blob if it has the digest `expected`. Replaces the store's copy, which may be damaged.
    pub fn receive(&self, from: impl Read, expected: &Digest) -> Result<()> {
        let directory = self.root.join("tmp");
        let writing = || failed("writing to", &directory);
        let mut file = tempfile::NamedTempFile::new_in(&directory).map_err(writing())?;
        let (mut from, mut hasher) = (BufReader::with_capacity(1 << 17, from), Sha256::new());
        loop {
            let bytes = from.fill_buf()?;
            if bytes.is_empty() {
                break;
            }
            hasher.update(bytes);
            file.write_all(bytes).map_err(writing())?;
            let count = bytes.len();
            from.consume(count);
        }
        let found = Digest::from_bytes(hasher.finalize().into());
        ensure!(found == *expected, WrongDigest { expected: *expected, found });
        let (file, path) = file.keep().map_err(|error| writing()(error.error))?;
        self.place(&file, &path, expected)
    }

    /// Moves a complete file of the store to the path for its digest.
    pub(super) fn place(&self, file: &File, path: &Path, digest: &Digest) -> Result<()> {
        let blob = self.blob_path(digest);
        let directory = blob.parent().unwrap_or(&self.root);
        std::fs::create_dir_all(directory).map_err(failed("creating", directory))?;
        file.set_permissions(Permissions::from_mode(0o444)).map_err(failed("setting the mode of", path))?;
        file.sync_all().map_err(failed("syncing", path))?;
        std::fs::rename(path, &blob).map_err(failed("creating", &blob))?;
        sync_directory(directory)
    }
}
