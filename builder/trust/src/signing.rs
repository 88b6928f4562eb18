//! Config-signing keys, in minisign's file format. Machines are built without this module.

use std::fmt;
use std::io::Cursor;

use minisign::{KeyPair, SecretKey, SecretKeyBox};

use crate::envelope;

#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    #[error("generating a key pair: {0}")]
    Generate(minisign::PError),
    #[error("opening the signing key: {0}")]
    Open(minisign::PError),
    #[error("signing: {0}")]
    Sign(minisign::PError),
    #[error("the signing key has no valid public key")]
    Public,
}

/// The texts of the two files of a new key pair.
pub struct NewKeys {
    pub secret: String,
    pub public: String,
}

impl fmt::Debug for NewKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewKeys").field("public", &self.public).finish_non_exhaustive()
    }
}

/// Generates a key pair; a passphrase encrypts the secret key.
pub fn new_keys(passphrase: Option<String>) -> Result<NewKeys, SigningError> {
    let pair = match passphrase {
        Some(passphrase) => KeyPair::generate_encrypted_keypair(Some(passphrase)),
        None => KeyPair::generate_unencrypted_keypair(),
    }
    .map_err(SigningError::Generate)?;
    let secret =
        pair.sk.to_box(Some("slipway config signing key")).map_err(SigningError::Generate)?.into_string();
    let public = pair.pk.to_box().map_err(SigningError::Generate)?.into_string();
    Ok(NewKeys { secret, public })
}

pub struct SigningKey(SecretKey);

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(redacted)")
    }
}

impl SigningKey {
    /// Reads the text of a secret key file. `passphrase` is called only for an encrypted key.
    pub fn open(text: &str, passphrase: impl FnOnce() -> Option<String>) -> Result<Self, SigningError> {
        let boxed = || SecretKeyBox::from_string(text).map_err(SigningError::Open);
        // minisign does not say whether a key is encrypted, other than by refusing to open it.
        let key = match boxed()?.into_unencrypted_secret_key() {
            Ok(key) => key,
            Err(refused) => match passphrase() {
                Some(passphrase) => boxed()?.into_secret_key(Some(passphrase)).map_err(SigningError::Open)?,
                None => return Err(SigningError::Open(refused)),
            },
        };
        Ok(Self(key))
    }

    /// The key that verifies its signatures.
    pub fn public(&self) -> Result<envelope::PublicKey, SigningError> {
        envelope::PublicKey::parse(&self.public_text()?).map_err(|_| SigningError::Public)
    }

    /// The public key in base64, as in the second line of its file.
    pub fn public_text(&self) -> Result<String, SigningError> {
        Ok(minisign::PublicKey::from_secret_key(&self.0).map_err(SigningError::Open)?.to_base64())
    }

    /// Signs `payload` and `comment`, and returns the envelope. It also has the public key, because the images of a
    /// release contain none.
    pub fn seal(&self, payload: &[u8], comment: &str) -> Result<Vec<u8>, SigningError> {
        let comment = format!("{comment}{}{}", envelope::SIGNER, self.public_text()?);
        Ok(envelope::join(&self.sign(payload, &comment)?, payload))
    }

    /// Returns the text of a `.minisig` file, with a signed comment.
    pub fn sign(&self, bytes: &[u8], comment: &str) -> Result<String, SigningError> {
        let signature = minisign::sign(None, &self.0, Cursor::new(bytes), Some(comment), Some("slipway"));
        Ok(signature.map_err(SigningError::Sign)?.into_string())
    }
}
