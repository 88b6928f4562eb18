//! Enrolment: a machine without a config gets one over the network, encrypted to a key that it made at boot.
//!
//! The machine and `slipway serve` show the same code, derived from the machine's public key. Equal codes
//! show that the key was not replaced on the way. Encryption is libsodium's sealed box.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crypto_box::aead::OsRng;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// Separates this use of SHA-256 from all others.
const CODE_CONTEXT: &[u8] = b"slipway enrolment code 1";
/// Crockford's base 32: no I, L, O and U, which are easily misread.
const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
/// 60 bits: finding a second key with the same code takes years on thousands of GPUs, and a code lasts until a reboot.
const CODE_LENGTH: usize = 12;
const GROUP: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EnrolmentError {
    #[error("the key is not 32 bytes in base64")]
    Key,
    #[error("the config cannot be encrypted")]
    Seal,
    #[error("the config is not encrypted to this machine's key")]
    Open,
    #[error("a code has 12 letters and digits, such as 7KQM-3XWD-P9HT")]
    Code,
    #[error("the code is wrong: compare it with the machine's console, where it changes at each boot")]
    WrongCode,
}

/// A request for a config. Only `key` is proven; all else selects the machine. Older servers ignore unknown fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Request {
    pub key: PublicKey,
    /// In lower case.
    pub macs: Vec<String>,
    /// UUID and serial number from SMBIOS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
}

/// A machine that has its config, and needs an operator to choose its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DiskRequest {
    /// The key with the approved code. The reply is encrypted to it.
    pub key: PublicKey,
    pub problem: String,
    pub disks: Vec<Disk>,
}

/// A disk and its contents. As a reply: the chosen disk, which the machine clears if it still holds the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Disk {
    /// Without /dev.
    pub name: String,
    pub bytes: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub model: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub serial: String,
    /// Such as `an XFS file system`.
    pub holds: String,
}

/// What [`Disk::holds`] says about a blank disk.
pub const BLANK: &str = "nothing";

/// A machine's key pair. It exists in memory only.
pub struct KeyPair(crypto_box::SecretKey);

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyPair").field(&self.public()).finish()
    }
}

impl KeyPair {
    /// The same pair for the same secret, which must be random.
    #[must_use]
    pub fn derive(secret: &[u8]) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, secret).as_ref());
        Self(bytes.into())
    }

    #[must_use]
    pub fn generate() -> Self {
        Self(crypto_box::SecretKey::generate(&mut OsRng))
    }

    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key())
    }

    /// Decrypts a config.
    pub fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, EnrolmentError> {
        self.0.unseal(sealed).map_err(|_| EnrolmentError::Open)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PublicKey(crypto_box::PublicKey);

impl PublicKey {
    #[must_use]
    pub fn code(&self) -> Code {
        let hash = digest(&SHA256, &[CODE_CONTEXT, self.0.as_bytes()].concat());
        let bits = hash.as_ref().iter().take(8).fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
        let letter = |n: usize| {
            let index = (bits >> (59 - 5 * n)) & 31;
            ALPHABET.get(usize::try_from(index).unwrap_or_default()).copied().map_or('0', char::from)
        };
        Code((0..CODE_LENGTH).map(letter).collect())
    }

    /// Encrypts a config, so that only the machine can read it.
    pub fn seal(&self, config: &[u8]) -> Result<Vec<u8>, EnrolmentError> {
        self.0.seal(&mut OsRng, config).map_err(|_| EnrolmentError::Seal)
    }
}

impl TryFrom<String> for PublicKey {
    type Error = EnrolmentError;

    fn try_from(text: String) -> Result<Self, EnrolmentError> {
        let bytes = STANDARD.decode(text).map_err(|_| EnrolmentError::Key)?;
        crypto_box::PublicKey::from_slice(&bytes).map(Self).map_err(|_| EnrolmentError::Key)
    }
}

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> Self {
        STANDARD.encode(key.0.as_bytes())
    }
}

/// The code of a public key, printed as `7KQM-3XWD-P9HT`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Code(String);

impl Code {
    /// The code of a key that is thrown away.
    pub(crate) fn random() -> Self {
        KeyPair::generate().public().code()
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters: Vec<char> = self.0.chars().collect();
        let groups: Vec<String> = letters.chunks(GROUP).map(|group| group.iter().collect()).collect();
        f.write_str(&groups.join("-"))
    }
}

impl FromStr for Code {
    type Err = EnrolmentError;

    /// Accepts any case, any separators, and the letters that look like digits.
    fn from_str(text: &str) -> Result<Self, EnrolmentError> {
        let letters =
            text.chars().filter(|c| !matches!(c, '-' | ' ')).map(|c| match c.to_ascii_uppercase() {
                'O' => '0',
                'I' | 'L' => '1',
                other => other,
            });
        let code: String = letters.collect();
        let is_known = |byte: u8| ALPHABET.contains(&byte);
        if code.len() == CODE_LENGTH && code.bytes().all(is_known) {
            Ok(Self(code))
        } else {
            Err(EnrolmentError::Code)
        }
    }
}

impl TryFrom<String> for Code {
    type Error = EnrolmentError;

    fn try_from(text: String) -> Result<Self, EnrolmentError> {
        text.parse()
    }
}

impl From<Code> for String {
    fn from(code: Code) -> Self {
        code.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_machine_can_read_its_config() {
        let (machine, other) = (KeyPair::generate(), KeyPair::generate());
        let sealed = machine.public().seal(b"secret config").unwrap();
        assert!(!sealed.windows(6).any(|part| part == b"secret"));
        assert_eq!(machine.open(&sealed).unwrap(), b"secret config");
        assert_eq!(other.open(&sealed), Err(EnrolmentError::Open));
        for at in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[at] ^= 1;
            assert_eq!(machine.open(&altered), Err(EnrolmentError::Open), "byte {at}");
        }
    }

    #[test]
    fn the_code_depends_on_the_key_only() {
        let key = |byte: u8| PublicKey(crypto_box::PublicKey::from_bytes([byte; 32]));
        // sha256sum of the context and 32 zero bytes begins with the same 60 bits.
        assert_eq!(key(0).code().to_string(), "25QZ-SBHD-K0RM");
        assert_eq!(key(7).code(), key(7).code());
        assert_ne!(key(7).code(), key(8).code());
    }

    #[test]
    fn codes_are_read_as_people_type_them() {
        let code: Code = "7KQM-3XWD-P10T".parse().unwrap();
        assert_eq!(code.to_string(), "7KQM-3XWD-P10T");
        for typed in ["7kqm3xwdp10t", "7KQM 3XWD PLOT", "7kqm-3xwd-pi0t"] {
            assert_eq!(typed.parse(), Ok(code.clone()), "{typed}");
        }
        for wrong in ["", "7KQM-3XWD", "7KQM-3XWD-P10TT", "7KQM-3XWD-P10U", "7KQM-3XWD-P10é"] {
            assert_eq!(wrong.parse::<Code>(), Err(EnrolmentError::Code), "{wrong}");
        }
    }

    #[test]
    fn a_request_survives_json() {
        let request = Request {
            key: KeyPair::generate().public(),
            macs: vec!["52:54:00:4d:00:10".to_owned()],
            uuid: None,
            serial: Some("S1".to_owned()),
        };
        let text = serde_json::to_string(&request).unwrap();
        assert_eq!(serde_json::from_str::<Request>(&text).unwrap(), request);
        let short = text.replacen("\"key\":\"", "\"key\":\"AA", 1);
        assert!(serde_json::from_str::<Request>(&short).is_err());
    }
}
