//! Enrolment without `slipway serve`: an operator connects to a waiting machine, and types the code from its console.
//!
//! The code is a random secret that authenticates both sides. The machine proves that its public key belongs to the code,
//! and the operator encrypts the code and the config to that key. Each message is one line.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::pbkdf2;
use serde::{Deserialize, Serialize};

use crate::enrolment::{Code, Disk, EnrolmentError, KeyPair, PublicKey};

/// Room for the largest config, escaped and in base64.
pub const LINE_MAX: u64 = 1 << 20;
/// Finding the 60 bits of a code from its proof takes about 2^76 hashes.
const ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add((1 << 15) - 1);

/// The machine's first line to each client. Only `key` is authenticated.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Announcement {
    /// With `is_stuck`, the fields of [`crate::disk_secret::Greeting`], so that `slipway status` shows this text.
    state: String,
    is_stuck: bool,
    key: PublicKey,
    proof: String,
    pub hardware: Hardware,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Hardware {
    /// From SMBIOS.
    pub serial: Option<String>,
    pub nics: Vec<Nic>,
    pub disks: Vec<Disk>,
    pub runs_from_medium: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Nic {
    pub name: String,
    pub mac: String,
    pub driver: Option<String>,
    pub has_carrier: bool,
}

/// The operator's line.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it has secrets")]
pub struct Delivery {
    pub code: Code,
    pub config: String,
    /// The machine only checks the config.
    pub dry_run: bool,
}

/// The machine's last line. It is not authenticated, so only the node API can confirm a success.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Accepted,
    /// The machine reboots to encrypt its formatted disk, and then needs the config again.
    EncryptsFirst,
    Refused(String),
}

/// The secrets of a waiting machine. They exist in memory only.
#[expect(missing_debug_implementations, reason = "it has secrets")]
pub struct Pairing {
    pub code: Code,
    key: KeyPair,
    proof: String,
}

impl Pairing {
    #[must_use]
    pub fn generate() -> Self {
        let (key, code) = (KeyPair::generate(), Code::random());
        Self { proof: proof(&code, &key.public()), code, key }
    }

    #[must_use]
    pub fn announce(&self, hardware: Hardware) -> Announcement {
        let state =
            "has no config: run slipway cluster apply --enrol with the code on its console".to_owned();
        Announcement { state, is_stuck: true, key: self.key.public(), proof: self.proof.clone(), hardware }
    }

    pub fn open(&self, line: &[u8]) -> Result<Delivery, EnrolmentError> {
        let sealed = STANDARD.decode(line.trim_ascii()).map_err(|_| EnrolmentError::Open)?;
        let delivery: Delivery =
            serde_json::from_slice(&self.key.open(&sealed)?).map_err(|_| EnrolmentError::Open)?;
        // Comparing the codes themselves would leak them through timing.
        let is_right = proof(&delivery.code, &self.key.public()) == self.proof;
        is_right.then_some(delivery).ok_or(EnrolmentError::WrongCode)
    }
}

impl Announcement {
    pub fn verify(&self, code: &Code) -> Result<(), EnrolmentError> {
        (proof(code, &self.key) == self.proof).then_some(()).ok_or(EnrolmentError::WrongCode)
    }

    /// Returns the operator's line, if the announcement is from the machine that shows the code.
    pub fn seal(&self, delivery: &Delivery) -> Result<String, EnrolmentError> {
        self.verify(&delivery.code)?;
        let plain = serde_json::to_vec(delivery).map_err(|_| EnrolmentError::Seal)?;
        Ok(STANDARD.encode(self.key.seal(&plain)?) + "\n")
    }
}

fn proof(code: &Code, key: &PublicKey) -> String {
    let (salt, mut proof) = (format!("slipway pairing 1 {}", String::from(key.clone())), [0; 32]);
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        ROUNDS,
        salt.as_bytes(),
        code.to_string().as_bytes(),
        &mut proof,
    );
    STANDARD.encode(proof)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(code: &Code) -> Delivery {
        Delivery { code: code.clone(), config: "secret".to_owned(), dry_run: false }
    }

    #[test]
    fn a_config_is_encrypted_only_for_the_machine_that_shows_the_code() {
        let (machine, other) = (Pairing::generate(), Pairing::generate());
        let real = machine.announce(Hardware::default());
        let line = real.seal(&delivery(&machine.code)).unwrap();
        assert_eq!(machine.open(line.as_bytes()).unwrap().config, "secret");
        assert_eq!(other.open(line.as_bytes()).err(), Some(EnrolmentError::Open));
        assert_eq!(real.seal(&delivery(&other.code)), Err(EnrolmentError::WrongCode));
        let replaced = Announcement { key: other.key.public(), ..real };
        assert_eq!(replaced.seal(&delivery(&machine.code)), Err(EnrolmentError::WrongCode));
    }

    #[test]
    fn a_client_that_has_not_seen_the_console_is_refused() {
        let machine = Pairing::generate();
        let mut seen = machine.announce(Hardware::default());
        let guess = seen.key.code();
        seen.proof = proof(&guess, &seen.key);
        let line = seen.seal(&delivery(&guess)).unwrap();
        assert_eq!(machine.open(line.as_bytes()).err(), Some(EnrolmentError::WrongCode));
    }
}
