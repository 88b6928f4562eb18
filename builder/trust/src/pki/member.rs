//! The identity of a pool's member. Its name has a hash of its key, so clients check it without a CA.

use std::net::IpAddr;

use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PublicKeyData as _, SanType};
use ring::digest::{SHA256, digest};

use super::authority::{new_key, parameters};
use super::{IssuedCert, PkiError, Validity};

/// The first 80 bits of the SHA-256 of a SubjectPublicKeyInfo, in lower-case base32 (RFC 4648).
pub fn id(public_key: &[u8]) -> String {
    let hash = digest(&SHA256, public_key);
    let bits = hash.as_ref().iter().take(10).fold(0_u128, |bits, byte| bits << 8 | u128::from(*byte));
    let letter =
        |place: u32| "abcdefghijklmnopqrstuvwxyz234567".chars().nth((bits >> (5 * place) & 31) as usize);
    (0..16).rev().filter_map(letter).collect()
}

/// Makes a key, and a self-signed certificate with the member's name.
pub fn generate(pool: &str, validity: Validity) -> Result<IssuedCert, PkiError> {
    let making = |cause| PkiError::Make { doing: "making the certificate of a member", cause };
    let key = new_key()?;
    let name = format!("{pool}-{}", id(&key.subject_public_key_info()));
    let mut params = parameters(&name, None, validity);
    params.subject_alt_names.push(SanType::DnsName(name.try_into().map_err(making)?));
    Ok(IssuedCert { certificate: params.self_signed(&key).map_err(making)?.pem(), key: key.serialize_pem() })
}

/// The PEM request with which a member proves its name, and signs its address.
pub fn request(
    key: &str,
    name: &str,
    addresses: impl IntoIterator<Item = IpAddr>,
) -> Result<String, PkiError> {
    let making = |cause| PkiError::Make { doing: "making the request of a member", cause };
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names.extend(addresses.into_iter().map(SanType::IpAddress));
    params.serialize_request(&KeyPair::from_pem(key).map_err(making)?).and_then(|it| it.pem()).map_err(making)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_id_is_what_sha256sum_and_base32_give() {
        assert_eq!(super::id(b"abc"), "xj4bnp4pahh6uqkb");
    }
}
