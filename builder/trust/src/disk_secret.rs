//! The secret of a machine's encrypted disks, and how the holder of the recovery key gives it back.
//!
//! The disk has the secret in a sealed box for the recovery key. A locked machine seals that box again, with a new public
//! key for the answer. Nobody on the network sees the inner box, so nobody can exchange that key. No clock is needed.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto_box::aead::OsRng;
use crypto_box::aead::rand_core::RngCore as _;
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::enrolment::{KeyPair, PublicKey};

pub const CIPHER: &str = "aes-xts-plain64";
/// Longest line between a locked machine and a client.
pub const LINE_MAX: u64 = 16 << 10;
/// The type of the LUKS2 token with a [`Wrapped`].
const TOKEN: &str = "slipway-recovery";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or sealed for another key")]
pub struct BadBox;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSecret(pub [u8; 32]);

/// A sealed box with a secret and the name of its machine or pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wrapped(pub String);

/// A line of JSON that a machine without STATE sends on the port of the node API. The answer is a [`Wrapped`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// Nothing proves this text.
    pub state: String,
    /// Otherwise the machine goes on by itself.
    pub is_stuck: bool,
    /// Of a locked machine.
    pub challenge: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Challenge {
    pub wrapped: Wrapped,
    pub reply_to: PublicKey,
    pub reason: String,
}

impl fmt::Debug for DiskSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DiskSecret(redacted)")
    }
}

impl DiskSecret {
    #[must_use]
    pub fn generate() -> Self {
        let mut bytes = [0; 32];
        OsRng.fill_bytes(&mut bytes);
        Self(bytes)
    }

    /// The key for [`CIPHER`] of the partition with this name.
    #[must_use]
    pub fn volume_key(&self, label: &str) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, &self.0), label.as_bytes()).as_ref().to_vec()
    }

    pub fn wrap(&self, owner: &str, key: &PublicKey) -> Result<Wrapped, BadBox> {
        seal(key, &[&self.0, owner.as_bytes()].concat()).map(Wrapped)
    }
}

impl Wrapped {
    /// For `cryptsetup token import`.
    #[must_use]
    pub fn luks_token(&self) -> String {
        json!({ "type": TOKEN, "keyslots": [], "secret": self }).to_string()
    }

    /// Reads the token from either copy of a LUKS2 header with 16 KiB of metadata.
    #[must_use]
    pub fn in_luks_header(header: &[u8]) -> Option<Self> {
        header.chunks(16 << 10).zip([b"LUKS\xba\xbe", b"SKUL\xba\xbe"]).find_map(|(copy, magic)| {
            let text =
                copy.get(4096..).filter(|_| copy.starts_with(magic))?.split(|byte| *byte == 0).next()?;
            let metadata: Value = serde_json::from_slice(text).ok()?;
            let token = metadata["tokens"].as_object()?.values().find(|token| token["type"] == TOKEN)?;
            Some(Self(token["secret"].as_str()?.to_owned()))
        })
    }

    /// Tries the current recovery key and earlier ones.
    pub fn open_with_any(&self, keys: &[KeyPair]) -> Result<(DiskSecret, String), BadBox> {
        keys.iter().find_map(|key| self.open(key).ok()).ok_or(BadBox)
    }

    /// Returns the secret and its owner.
    pub fn open(&self, key: &KeyPair) -> Result<(DiskSecret, String), BadBox> {
        let bytes = open(key, &self.0)?;
        let (secret, owner) = bytes.split_first_chunk().ok_or(BadBox)?;
        Ok((DiskSecret(*secret), String::from_utf8_lossy(owner).into_owned()))
    }
}

impl Challenge {
    pub fn seal(self, recovery: &PublicKey) -> Result<String, BadBox> {
        seal(recovery, [self.wrapped.0, self.reply_to.into(), self.reason].join("\n").as_bytes())
    }

    pub fn open(sealed: &str, recovery: &KeyPair) -> Result<Self, BadBox> {
        let text = String::from_utf8(open(recovery, sealed)?).map_err(|_| BadBox)?;
        let lines = Vec::from_iter(text.splitn(3, '\n').map(str::to_owned));
        let [wrapped, reply_to, reason]: [String; 3] = lines.try_into().map_err(|_| BadBox)?;
        Ok(Self { wrapped: Wrapped(wrapped), reply_to: reply_to.try_into().map_err(|_| BadBox)?, reason })
    }
}

fn seal(key: &PublicKey, bytes: &[u8]) -> Result<String, BadBox> {
    Ok(STANDARD.encode(key.seal(bytes).map_err(|_| BadBox)?))
}

fn open(key: &KeyPair, text: &str) -> Result<Vec<u8>, BadBox> {
    key.open(&STANDARD.decode(text).map_err(|_| BadBox)?).map_err(|_| BadBox)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_volume_is_the_hmac_of_its_label() {
        assert_eq!(
            STANDARD.encode(DiskSecret([1; 32]).volume_key("slipway-state")),
            "48X9IfWDjcP2uvWqE7XXvQ8rX+h1zBRNjsWIs54syAiGxvxB7fXVpZt2kmTG5RhvynNFFic6jBXETzofRYCYNw=="
        );
    }
}
