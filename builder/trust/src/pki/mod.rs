//! X.509 certificates: ECDSA P-256 authorities, the leaves they issue, and reading both back.

mod authority;
mod cert_info;
pub mod member;
mod request;

pub use authority::{Authority, IssuedCert, Leaf, Usage, Validity};
pub use cert_info::CertInfo;
pub use request::Request;

#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("{doing}: {cause}")]
    Make { doing: &'static str, cause: rcgen::Error },
    /// `why` never quotes the input, which may be a private key.
    #[error("reading {what}: {why}")]
    Read { what: &'static str, why: String },
    #[error("the certificate of {subject:?} does not belong to the private key beside it")]
    Mismatch { subject: String },
    #[error("a validity from {from} to {to} is impossible")]
    Validity { from: jiff::Timestamp, to: jiff::Timestamp },
}

/// Generates a P-256 key pair: the public key, then the PKCS#8 private key, both PEM.
pub fn key_pair() -> Result<(String, String), PkiError> {
    let pair = authority::new_key()?;
    Ok((pair.public_key_pem(), pair.serialize_pem()))
}
