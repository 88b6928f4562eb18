//! Verifies and parses a suite's `InRelease` file.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use image_format::Digest;
use jiff::Timestamp;
use pgp::composed::{CleartextSignedMessage, Deserializable, SignedPublicKey};
use pgp::packet::{Signature, SignatureType};
use pgp::types::{KeyDetails, Tag};

#[derive(Debug, Clone)]
pub struct Release {
    /// `Date:` as written.
    pub date: String,
    /// Fingerprints of the keys with valid signatures.
    pub signed_by: Vec<String>,
    files: BTreeMap<String, (Digest, u64)>,
}

/// Reads all `*.asc` files of a directory.
pub fn load_keys(directory: &Path) -> Result<Vec<SignedPublicKey>> {
    let listing = || format!("listing {}", directory.display());
    let mut keys = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(listing)? {
        let path = entry.with_context(listing)?.path();
        if path.extension().is_some_and(|extension| extension == "asc") {
            keys.push(load_key(&path)?);
        }
    }
    ensure!(!keys.is_empty(), "there is no *.asc file in {}", directory.display());
    Ok(keys)
}

pub fn load_key(path: &Path) -> Result<SignedPublicKey> {
    let reading = || format!("reading the archive key {}", path.display());
    let text = std::fs::read_to_string(path).with_context(reading)?;
    Ok(SignedPublicKey::from_string(&text).with_context(reading)?.0)
}

impl Release {
    /// Parses the signed text if one of `keys` signed it and neither key nor release have expired.
    pub fn verify(suite: &str, text: &str, keys: &[SignedPublicKey], now: Timestamp) -> Result<Self> {
        let (message, _) =
            CleartextSignedMessage::from_string(text).context("InRelease is not a signed text")?;
        let signed = message.signed_text();
        let signatures = message.signatures();
        let signed_by: Vec<String> = signatures
            .iter()
            .filter_map(|signature| {
                keys.iter().find_map(|key| signer(key, signature, signed.as_bytes(), now))
            })
            .collect();
        if signed_by.is_empty() {
            let issuers = signatures.iter().flat_map(Signature::issuer_fingerprint);
            let issuers: Vec<String> = issuers.map(|fingerprint| format!("{fingerprint:X}")).collect();
            bail!(
                "InRelease has no valid signature by a key in profiles/keys, only by [{}]: the mirror changed \
                 the file, or Debian has new keys, which --archive-key adds",
                issuers.join(", ")
            );
        }
        Self::parse(suite, &signed.replace("\r\n", "\n"), signed_by, now)
    }

    fn parse(suite: &str, text: &str, signed_by: Vec<String>, now: Timestamp) -> Result<Self> {
        let paragraph: deb822_fast::Paragraph = text.parse().context("parsing InRelease")?;
        let field = |name: &str| paragraph.get(name).with_context(|| format!("InRelease has no {name}"));
        let codename = field("Codename")?;
        ensure!(codename == suite, "InRelease belongs to the suite {codename}");
        if let Some(until) = paragraph.get("Valid-Until") {
            ensure!(
                parse_date(until)? >= now,
                "InRelease was valid until {until}: the mirror is outdated, name another with --debian-mirror URL"
            );
        }
        let mut files = BTreeMap::new();
        for line in field("SHA256")?.lines().filter(|line| !line.trim().is_empty()) {
            let (path, file) =
                parse_file(line).with_context(|| format!("InRelease: malformed line {line:?}"))?;
            files.insert(path, file);
        }
        Ok(Self { date: field("Date")?.to_owned(), signed_by, files })
    }

    /// Protects against mirrors that serve an old state of the archive. `locked` is the date in the lock.
    pub fn refuse_older_than(&self, locked: &str) -> Result<()> {
        ensure!(
            parse_date(&self.date)? >= parse_date(locked)?,
            "InRelease of {} is older than the lock's of {locked}: the mirror is outdated, name another with \
             --debian-mirror URL",
            self.date
        );
        Ok(())
    }

    /// Digest and size of a file below the suite's directory.
    pub fn file(&self, path: &str) -> Result<(Digest, u64)> {
        self.files.get(path).copied().with_context(|| format!("InRelease does not list {path}"))
    }
}

/// Returns the fingerprint of `key` or of its signing subkey if that made the signature.
fn signer(key: &SignedPublicKey, signature: &Signature, text: &[u8], now: Timestamp) -> Option<String> {
    let created = |key: &dyn KeyDetails| i64::from(key.created_at().as_secs());
    let revoked = !key.details.revocation_signatures.is_empty();
    if revoked || !is_valid(created(&key.primary_key), &self_signatures(key), now) {
        return None;
    }
    if signature.verify(&key.primary_key, text).is_ok() {
        return Some(format!("{:X}", key.primary_key.fingerprint()));
    }
    let subkey = key.public_subkeys.iter().find(|subkey| {
        let revoked =
            subkey.signatures.iter().any(|binding| binding.typ() == Some(SignatureType::SubkeyRevocation));
        let bindings: Vec<&Signature> = subkey.signatures.iter().collect();
        !revoked
            && bindings.iter().any(|binding| binding.key_flags().sign())
            && subkey.verify_bindings(&key.primary_key).is_ok()
            && is_valid(created(&subkey.key), &bindings, now)
            && signature.verify(&subkey.key, text).is_ok()
    })?;
    Some(format!("{:X}", subkey.key.fingerprint()))
}

/// The signatures by which a key sets its own expiry. Its user ids also have signatures by other keys.
fn self_signatures(key: &SignedPublicKey) -> Vec<&Signature> {
    let about_users = key.details.users.iter().flat_map(|user| {
        user.signatures.iter().filter(|signature| {
            signature.verify_certification(&key.primary_key, Tag::UserId, &user.id).is_ok()
        })
    });
    let about_key = key.details.direct_signatures.iter();
    about_users.chain(about_key.filter(|signature| signature.verify_key(&key.primary_key).is_ok())).collect()
}

/// The newest of the key's own signatures determines its expiry.
fn is_valid(created: i64, signatures: &[&Signature], now: Timestamp) -> bool {
    let newest = signatures.iter().max_by_key(|signature| signature.created().map(|made| made.as_secs()));
    let Some(newest) = newest else { return false };
    match newest.key_expiration_time() {
        Some(lifetime) if lifetime.as_secs() > 0 => created + i64::from(lifetime.as_secs()) > now.as_second(),
        _ => true,
    }
}

/// Parses a line with digest, size and path.
fn parse_file(line: &str) -> Option<(String, (Digest, u64))> {
    let mut words = line.split_whitespace();
    let (digest, size, path) = (words.next()?, words.next()?, words.next()?);
    Some((path.to_owned(), (digest.parse().ok()?, size.parse().ok()?)))
}

/// Parses dates such as `Sat, 12 Sep 2026 07:55:41 UTC`.
fn parse_date(text: &str) -> Result<Timestamp> {
    let parsed = jiff::fmt::rfc2822::parse(&text.trim().replace(" UTC", " +0000"));
    Ok(parsed.with_context(|| format!("parsing the date {text:?}"))?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
Origin: Debian
Codename: trixie
Date: Sat, 12 Sep 2026 07:55:41 UTC
Valid-Until: Sat, 19 Sep 2026 07:55:41 UTC
SHA256:
 7778d3e3f303b7ddb8ce0fe7c8d57473a076c6bf2e8f241f75421d2396352498  9678380 main/binary-amd64/Packages.xz
";

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn a_release_lists_files_with_digests() {
        let release = Release::parse("trixie", TEXT, Vec::new(), at("2026-09-13T00:00:00Z")).unwrap();
        let (digest, size) = release.file("main/binary-amd64/Packages.xz").unwrap();
        assert_eq!(size, 9_678_380);
        assert!(digest.to_string().starts_with("7778d3e3"));
        assert!(release.file("main/binary-amd64/Packages.zst").is_err());
    }

    #[test]
    fn an_expired_release_is_refused() {
        let error = Release::parse("trixie", TEXT, Vec::new(), at("2026-09-20T00:00:00Z")).unwrap_err();
        assert!(error.to_string().contains("valid until"), "{error}");
    }

    #[test]
    fn the_release_of_another_suite_is_refused() {
        let error = Release::parse("forky", TEXT, Vec::new(), at("2026-09-13T00:00:00Z")).unwrap_err();
        assert!(error.to_string().contains("suite trixie"), "{error}");
    }

    #[test]
    fn the_archive_keys_of_this_repository_load() {
        let keys = load_keys(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../profiles/keys")).unwrap();
        assert!(!keys.is_empty());
        for key in keys {
            assert!(!self_signatures(&key).is_empty());
        }
    }
}
