//! The fields of a certificate that decisions are based on. Signatures are not checked here.

use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::AttributeTypeAndValue;

use super::PkiError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertInfo {
    /// Empty if the subject has no CN.
    pub common_name: String,
    pub organizations: Vec<String>,
    /// In hexadecimal, with colons.
    pub serial: String,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    pub is_authority: bool,
    /// The extended key usage allows TLS servers.
    pub for_servers: bool,
    /// The extended key usage allows TLS clients.
    pub for_clients: bool,
    pub(super) own_key_id: Option<Vec<u8>>,
    pub(super) issuer_key_id: Option<Vec<u8>>,
    /// SubjectPublicKeyInfo in DER.
    pub(super) public_key: Vec<u8>,
}

impl CertInfo {
    /// Reads the first certificate of a PEM text.
    pub fn from_pem(text: &str) -> Result<Self, PkiError> {
        let (_, pem) = parse_x509_pem(text.as_bytes()).map_err(|e| unreadable(e.to_string()))?;
        Self::from_der(&pem.contents)
    }

    /// Reads a certificate as TLS transports it.
    pub fn from_der(bytes: &[u8]) -> Result<Self, PkiError> {
        let (_, certificate) = X509Certificate::from_der(bytes).map_err(|e| unreadable(e.to_string()))?;
        Self::read(&certificate)
    }

    fn read(certificate: &X509Certificate<'_>) -> Result<Self, PkiError> {
        let instant = |at: i64| Timestamp::from_second(at).map_err(|e| unreadable(e.to_string()));
        let subject = certificate.subject();
        let mut info = Self {
            common_name: texts(subject.iter_common_name())?.pop().unwrap_or_default(),
            organizations: texts(subject.iter_organization())?,
            serial: certificate.raw_serial_as_string(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            not_before: instant(certificate.validity().not_before.timestamp())?,
            not_after: instant(certificate.validity().not_after.timestamp())?,
            is_authority: certificate.is_ca(),
            for_servers: false,
            for_clients: false,
            own_key_id: None,
            issuer_key_id: None,
            public_key: certificate.public_key().raw.to_vec(),
        };
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(alternatives) => {
                    for name in &alternatives.general_names {
                        match name {
                            GeneralName::DNSName(dns) => info.dns_names.push((*dns).to_owned()),
                            GeneralName::IPAddress(octets) => info.addresses.extend(address(octets)),
                            _ => {}
                        }
                    }
                }
                ParsedExtension::ExtendedKeyUsage(usage) => {
                    info.for_servers = usage.server_auth || usage.any;
                    info.for_clients = usage.client_auth || usage.any;
                }
                ParsedExtension::SubjectKeyIdentifier(id) => info.own_key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    info.issuer_key_id = id.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        Ok(info)
    }

    /// The subject key identifier, in hexadecimal. A CA keeps it when its lifetime is extended.
    pub fn key_id(&self) -> String {
        self.own_key_id.iter().flatten().map(|byte| format!("{byte:02x}")).collect()
    }

    /// See [`super::member::id`].
    pub fn member_id(&self) -> String {
        super::member::id(&self.public_key)
    }

    /// Renewal is due after two thirds of the lifetime; the last third is for retries.
    pub fn renew_at(&self) -> Timestamp {
        let life = self.not_after.duration_since(self.not_before);
        self.not_before.checked_add(life / 3 * 2).unwrap_or(self.not_after)
    }

    /// Time until renewal; zero if it is due or the certificate is not valid yet.
    pub fn due_in(&self, now: Timestamp) -> SignedDuration {
        if now < self.not_before {
            return SignedDuration::ZERO;
        }
        self.renew_at().duration_since(now).max(SignedDuration::ZERO)
    }
}

fn unreadable(why: String) -> PkiError {
    PkiError::Read { what: "a certificate", why }
}

/// The values of subject attributes. Strings in T61, BMP and other old encodings are an error:
/// Go's parser accepts them, and a name that only one of two parsers sees is a way in.
pub(super) fn texts<'a>(
    attributes: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>,
) -> Result<Vec<String>, PkiError> {
    let text = |attribute: &AttributeTypeAndValue<'_>| match attribute.as_str() {
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(PkiError::Read {
            what: "the subject",
            why: "it has a string that is neither UTF-8 nor ASCII".to_owned(),
        }),
    };
    attributes.map(text).collect()
}

/// An address of four or sixteen octets.
pub(super) fn address(octets: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(octets) {
        return Some(IpAddr::from(v4));
    }
    <[u8; 16]>::try_from(octets).ok().map(IpAddr::from)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::pki::{Authority, Validity};

    fn now() -> Timestamp {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    fn valid_for(lifetime: Duration) -> CertInfo {
        let ca = Authority::generate("ca", Validity::starting(now(), lifetime).unwrap()).unwrap();
        CertInfo::from_pem(&ca.certificate).unwrap()
    }

    #[test]
    fn renewal_is_due_after_two_thirds_of_the_lifetime() {
        // The lifetime begins a day before.
        let info = valid_for(Duration::from_hours(8 * 24));
        assert_eq!(info.renew_at(), now() + SignedDuration::from_hours(5 * 24));
        assert_eq!(info.due_in(now()), SignedDuration::from_hours(5 * 24));
        assert_eq!(info.due_in(now() + SignedDuration::from_hours(6 * 24)), SignedDuration::ZERO);
    }

    #[test]
    fn a_certificate_from_the_future_is_renewed_at_once() {
        let info = valid_for(Duration::from_hours(9));
        assert_eq!(info.due_in(now() - SignedDuration::from_hours(24)), SignedDuration::ZERO);
    }

    #[test]
    fn errors_do_not_quote_the_input() {
        let error = CertInfo::from_pem("-----BEGIN CERTIFICATE-----\nc2VjcmV0\n-----END CERTIFICATE-----\n")
            .unwrap_err();
        assert!(!error.to_string().contains("c2VjcmV0"));
    }
}
