//! The release key, in minisign's format.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use trust::signing::{SigningKey, new_keys};

use crate::repro::key_directory;

/// As for the keys of `slipway keys`.
const PASSPHRASE: &str = "SLIPWAY_PASSPHRASE";

pub struct ReleaseKey {
    key: SigningKey,
    pub secret: PathBuf,
    /// The text of the public key's file.
    pub public: String,
}

/// Reads the user's release key, or creates it.
pub fn key(no_passphrase: bool) -> Result<ReleaseKey> {
    let passphrase = std::env::var(PASSPHRASE).ok().filter(|text| !text.is_empty());
    // Not in the directory of the other keys: images trust all keys there.
    in_directory(&key_directory()?.with_file_name("release"), passphrase, no_passphrase)
}

pub fn in_directory(directory: &Path, passphrase: Option<String>, no_passphrase: bool) -> Result<ReleaseKey> {
    let (secret, public) = (directory.join("release.key"), directory.join("release.pub"));
    if !secret.exists() {
        if passphrase.is_none() && !no_passphrase {
            bail!("there is no release key yet: set {PASSPHRASE} to create one, or use --no-passphrase");
        }
        let pair = new_keys(passphrase.clone())?;
        create(&public, &pair.public, 0o644)?;
        create(&secret, &pair.secret, 0o600)?;
        eprintln!("xtask: created the release key {}", secret.display());
    }
    let read = |path: &Path| fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
    let key = SigningKey::open(&read(&secret)?, || passphrase)
        .with_context(|| format!("opening {} with the passphrase in {PASSPHRASE}", secret.display()))?;
    Ok(ReleaseKey { key, secret, public: read(&public)? })
}

impl ReleaseKey {
    /// Returns the text of a `.minisig` file.
    pub fn sign(&self, text: &str) -> Result<String> {
        self.key.sign(text.as_bytes(), "checksums of a release of Slipway").context("signing the checksums")
    }
}

fn create(path: &Path, text: &str, mode: u32) -> Result<()> {
    let attempt = || {
        fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
        let mut file = fs::File::options().write(true).create(true).truncate(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())
    };
    attempt().with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_key_is_created_once_and_only_on_request_without_a_passphrase() {
        let directory = tempfile::tempdir().unwrap();
        assert!(in_directory(directory.path(), None, false).is_err());
        let first = in_directory(directory.path(), None, true).unwrap();
        let again = in_directory(directory.path(), None, false).unwrap();
        assert_eq!(first.public, again.public);
        let signature = again.sign("sums").unwrap();
        assert!(signature.contains("trusted comment: checksums of a release"), "{signature}");
    }
}
