//! Secure Boot for kexec: checks a unified kernel image as the firmware would, and lets the running kernel accept the one in it.
//!
//! The running kernel trusts the keys of the firmware and of the variable `MokListRT`, and the inner kernel has Debian's
//! signature. Only that variable gets Debian's certificate: if the firmware trusted it, the firmware would start the inner
//! kernel with any initramfs.

use std::io;
use std::path::Path;

use image_format::authenticode::{self, Signed};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use sha2::{Digest as _, Sha256};
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::efi::{self, GLOBAL};

const DATABASES: &str = "d719b2cb-3d3a-4596-a3bc-dad00e67656f";
const SHIM: &str = "605dab50-e046-4300-abb6-3dd810dd8b23";
/// The type of a signature list with certificates.
const X509: [u8; 16] =
    [0xa1, 0x59, 0xc0, 0xa5, 0xe4, 0x94, 0xa7, 0x4a, 0x87, 0xb5, 0xab, 0x15, 0x5c, 0x2b, 0xf0, 0x72];
const LIST_HEAD: usize = 28;
const OWNER: usize = 16;
/// The tag of a set in DER.
const SET: u8 = 0x31;

/// Does nothing without Secure Boot. The running kernel reads a new certificate at its next boot.
pub(super) fn admit(image: &[u8], linux: &[u8]) -> io::Result<()> {
    let admit = |directory: &Path| {
        let get = |name, vendor| efi::get(&efi::path(directory, name, vendor));
        if get("SecureBoot", GLOBAL)? != [1] {
            return Ok(());
        }
        if is_trusted(image, &get("db", DATABASES)?, &get("dbx", DATABASES)?) != Some(true) {
            return Err(io::Error::other("no certificate of the firmware has signed the kernel"));
        }
        let certificate =
            signer(linux).ok_or_else(|| io::Error::other("the inner kernel has no signature"))?;
        let (variable, present) = (efi::path(directory, "MokListRT", SHIM), get("MokListRT", SHIM)?);
        if !entries(&present).contains(&certificate) {
            node_sys::kexec::make_writable(&variable)?;
            efi::set(&variable, &[present, list(certificate)].concat())?;
        }
        Ok(())
    };
    efi::with_variables(admit).map(drop)
}

/// The certificate in a program's signature, unverified.
pub fn signer(program: &[u8]) -> Option<&[u8]> {
    Some(Signature::parse(authenticode::signed(program)?.signature)?.certificate)
}

/// Only for certificates that are in `allowed` themselves. The firmware also follows chains.
pub fn is_trusted(image: &[u8], allowed: &[u8], revoked: &[u8]) -> Option<bool> {
    let Signed { covered, signature } = authenticode::signed(image)?;
    let digest = covered.iter().fold(Sha256::new(), Sha256::chain_update).finalize();
    let Signature { content, attributes, value, .. } = Signature::parse(signature)?;
    let has = |bytes: &[u8], digest: &[u8]| bytes.windows(digest.len()).any(|part| part == digest);
    // They are signed as a set, and stored with another tag.
    let signed = [&[SET], attributes.get(1..)?].concat();
    let has_signed = |certificate: &&[u8]| {
        X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
            let key = &certificate.public_key().subject_public_key.data;
            UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key).verify(&signed, value).is_ok()
        })
    };
    let is_revoked = entries(revoked).iter().any(|entry| *entry == digest.as_slice() || has_signed(entry));
    let is_intact = content.ends_with(&digest) && has(attributes, &Sha256::digest(content));
    Some(is_intact && !is_revoked && entries(allowed).iter().any(has_signed))
}

/// The parts of PKCS #7 with one signer.
struct Signature<'a> {
    /// Ends with the digest of the program.
    content: &'a [u8],
    certificate: &'a [u8],
    /// With their tag and length. They have the digest of `content`.
    attributes: &'a [u8],
    value: &'a [u8],
}

impl<'a> Signature<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let (_, data) = follow(der, &[0, 1, 0])?;
        let signer = follow(data, &[4, 0])?.1;
        Some(Self {
            content: follow(data, &[2, 1, 0])?.1,
            certificate: follow(data, &[3, 0])?.0,
            attributes: follow(signer, &[3])?.0,
            value: follow(signer, &[5])?.1,
        })
    }
}

/// Goes down by the positions in `path`. Returns a whole element of DER, and its contents.
fn follow<'a>(mut der: &'a [u8], path: &[usize]) -> Option<(&'a [u8], &'a [u8])> {
    let (position, below) = path.split_first()?;
    for _ in 0..*position {
        (der, _) = Any::from_der(der).ok()?;
    }
    let (rest, element) = Any::from_der(der).ok()?;
    let whole = der.get(..der.len().checked_sub(rest.len())?)?;
    if below.is_empty() { Some((whole, element.data)) } else { follow(element.data, below) }
}

/// The certificates and digests in the firmware's signature lists.
fn entries(mut lists: &[u8]) -> Vec<&[u8]> {
    let number =
        |list: &[u8], at: usize| usize::try_from(u32::from_le_bytes(*list.get(at..)?.first_chunk()?)).ok();
    let mut found = Vec::new();
    while let Some((list, rest)) =
        number(lists, 16).and_then(|length| lists.split_at_checked(length.max(LIST_HEAD)))
    {
        let (header, size) = (number(list, 20).unwrap_or(0), number(list, 24).unwrap_or(0));
        let all = list.get(LIST_HEAD.saturating_add(header)..).unwrap_or_default();
        found.extend(all.chunks_exact(size.max(1)).filter_map(|entry| entry.get(OWNER..)));
        lists = rest;
    }
    found
}

pub fn list(certificate: &[u8]) -> Vec<u8> {
    let size = OWNER + certificate.len();
    let sizes = [LIST_HEAD + size, 0, size].map(|size| u32::try_from(size).unwrap_or(0).to_le_bytes());
    [&X509[..], &sizes.concat(), &[0; OWNER], certificate].concat()
}

#[cfg(test)]
mod tests {
    use image_format::uki;

    use super::*;

    #[test]
    fn lists_are_read_as_written_and_broken_ones_have_no_entries() {
        let lists = [list(b"first"), list(b"the second")].concat();
        assert_eq!(entries(&lists), [&b"first"[..], b"the second"]);
        assert!((0..list(b"first").len()).all(|length| entries(&lists[..length]).is_empty()));
        assert!(entries(&[0; 100]).is_empty());
    }

    #[test]
    fn only_an_unchanged_program_of_an_allowed_signer_is_trusted() {
        // A header and one section, signed by osslsigncode with a key that no longer exists.
        let image = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/data/signed.efi")).unwrap();
        let Signed { covered, signature } = authenticode::signed(&image).unwrap();
        let certificate = Signature::parse(signature).unwrap().certificate;
        let (allowed, digest) = (list(certificate), Sha256::digest(covered.concat()));
        assert_eq!(is_trusted(&image, &allowed, &[]), Some(true));
        for revoked in [&allowed, &list(&digest)] {
            assert_eq!(is_trusted(&image, &allowed, revoked), Some(false));
        }
        let changed = |bytes: &[u8], at: usize| [&bytes[..at], &[bytes[at] ^ 1], &bytes[at + 1..]].concat();
        let other_key = list(&changed(certificate, 300));
        assert_eq!(is_trusted(&image, &other_key, &[]), Some(false));
        for at in [515, image.len() - 20] {
            assert_eq!(is_trusted(&changed(&image, at), &allowed, &[]), Some(false), "{at}");
        }
        assert_eq!(is_trusted(&uki::with_sections(&[(".linux", b"kernel")]), &allowed, &[]), None);
    }
}
