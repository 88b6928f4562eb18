//! The files of the config-signing key: `config.key` signs, `config.pub` goes into images.

use std::fs;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use images::compose::TrustedKey;
use trust::envelope::PublicKey;
use trust::signing::SigningKey;

/// The environment variable for the key's passphrase.
pub const PASSPHRASE_VARIABLE: &str = "SLIPWAY_PASSPHRASE";

/// `slipway/keys` below `XDG_CONFIG_HOME` or `~/.config`.
pub fn default_directory() -> Result<PathBuf> {
    std::env::var_os("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".config")))
        .map(|config| config.join("slipway/keys"))
        .context("finding the key directory: neither XDG_CONFIG_HOME nor HOME is set; name a directory")
}

pub fn secret_path(directory: &Path) -> PathBuf {
    directory.join("config.key")
}

pub fn public_path(directory: &Path) -> PathBuf {
    directory.join("config.pub")
}

pub fn passphrase_from_environment() -> Option<String> {
    std::env::var(PASSPHRASE_VARIABLE).ok().filter(|text| !text.is_empty())
}

/// Asks for a passphrase. Returns `None` if there is no terminal.
pub fn ask_passphrase(prompt: &str) -> Result<Option<String>> {
    if !std::io::stdin().is_terminal() {
        return Ok(None);
    }
    rpassword::prompt_password(prompt).map(Some).context("reading the passphrase")
}

/// Reads a signing key. Default: `config.key` in the default directory.
pub fn load_signing_key(path: Option<&Path>) -> Result<SigningKey> {
    let path = match path {
        Some(path) => path.to_owned(),
        None => secret_path(&default_directory()?),
    };
    let text = fs::read_to_string(&path).with_context(|| {
        format!("reading the signing key {} (make one with: slipway keys new)", path.display())
    })?;
    let prompt = format!("Passphrase of {}: ", path.display());
    let passphrase = || passphrase_from_environment().or_else(|| ask_passphrase(&prompt).ok().flatten());
    SigningKey::open(&text, passphrase).with_context(|| {
        format!(
            "reading {} (passphrases are read from {PASSPHRASE_VARIABLE} or the terminal)",
            path.display()
        )
    })
}

/// Reads a public key.
pub fn load_public_key(path: &Path) -> Result<PublicKey> {
    let text =
        fs::read_to_string(path).with_context(|| format!("reading the public key {}", path.display()))?;
    PublicKey::parse(&text).with_context(|| format!("reading {}", path.display()))
}

/// Reads the public keys that images trust: `files`, or all of the key directory.
pub fn trusted(files: &[PathBuf]) -> Result<Vec<TrustedKey>> {
    if !files.is_empty() {
        return read_keys(files);
    }
    let found = trusted_by_default()?;
    ensure!(
        !found.is_empty(),
        "{} has no public key for images to trust: create one with `slipway keys new`, or pass --trust-key FILE.pub",
        default_directory()?.display()
    );
    Ok(found)
}

/// All public keys of the key directory.
pub fn trusted_by_default() -> Result<Vec<TrustedKey>> {
    let directory = default_directory()?;
    let mut found = Vec::new();
    if let Ok(entries) = std::fs::read_dir(&directory) {
        for entry in entries {
            let path = entry.with_context(|| format!("listing {}", directory.display()))?.path();
            if path.extension().is_some_and(|extension| extension == "pub") {
                found.push(path);
            }
        }
    }
    found.sort();
    read_keys(&found)
}

fn read_keys(files: &[PathBuf]) -> Result<Vec<TrustedKey>> {
    files
        .iter()
        .map(|file| {
            let reading = || format!("reading the public key {}", file.display());
            let text = std::fs::read_to_string(file).with_context(reading)?;
            TrustedKey::parse(&text).with_context(reading)
        })
        .collect()
}
