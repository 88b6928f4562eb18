//! Certificate authorities and the leaves that they issue. All keys are ECDSA P-256.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData,
    SanType,
};

use super::{CertInfo, PkiError};

/// Certificates start this long before now, because the clocks of the issuer and of other machines may be wrong, for
/// example by a time zone.
const BACKDATE: Duration = Duration::from_hours(24);
const BACKDATE_MIN: Duration = Duration::from_mins(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    from: Timestamp,
    now: Timestamp,
    to: Timestamp,
}

impl Validity {
    /// From a day before `now` until `lifetime` after it. Short lifetimes start later, so that renewal is not due at once.
    pub fn starting(now: Timestamp, lifetime: Duration) -> Result<Self, PkiError> {
        let impossible = |_| PkiError::Validity { from: now, to: Timestamp::MAX };
        let from = now.checked_sub((lifetime / 2).clamp(BACKDATE_MIN, BACKDATE)).map_err(impossible)?;
        let to = now.checked_add(lifetime).map_err(impossible)?;
        Ok(Self { from, now, to })
    }

    fn within(self, issuer: &CertInfo) -> Result<Self, PkiError> {
        let (from, to) = (self.from.max(issuer.not_before), self.to.min(issuer.not_after));
        if from < to && self.now <= to {
            Ok(Self { from, to, ..self })
        } else {
            Err(PkiError::Validity { from, to })
        }
    }
}

/// The TLS roles that a leaf is valid for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Client,
    Server,
    /// For etcd peers.
    ClientAndServer,
}

/// The contents of a certificate to issue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaf {
    /// Subject CN; the user name in Kubernetes.
    pub common_name: String,
    /// Subject O; the group in Kubernetes.
    pub organization: Option<String>,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub usage: Usage,
}

/// A certificate and its PKCS#8 private key, both PEM.
#[derive(Clone)]
pub struct IssuedCert {
    pub certificate: String,
    pub key: String,
}

impl fmt::Debug for IssuedCert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedCert").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    info: CertInfo,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("subject", &self.info.common_name).finish_non_exhaustive()
    }
}

impl Authority {
    /// Generates a key and a self-signed CA certificate.
    pub fn generate(common_name: &str, validity: Validity) -> Result<IssuedCert, PkiError> {
        let key = new_key()?;
        Ok(IssuedCert { certificate: self_signed(common_name, &key, validity)?, key: key.serialize_pem() })
    }

    /// Makes another certificate for a CA's name and key. Certificates that the CA has issued stay valid.
    pub fn extend(certificate: &str, key: &str, validity: Validity) -> Result<String, PkiError> {
        let Self { issuer, info } = Self::from_pem(certificate, key)?;
        self_signed(&info.common_name, issuer.key(), validity)
    }

    /// Reads an authority from PEM. If there are several certificates, the first one issues.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, PkiError> {
        let info = CertInfo::from_pem(certificate)?;
        let key = KeyPair::from_pem(key).map_err(|source| PkiError::Read {
            what: "an authority's private key",
            why: source.to_string(),
        })?;
        if info.public_key != key.subject_public_key_info() {
            return Err(PkiError::Mismatch { subject: info.common_name });
        }
        let issuer = Issuer::from_ca_cert_pem(certificate, key)
            .map_err(|cause| PkiError::Make { doing: "loading an authority", cause })?;
        Ok(Self { issuer, info })
    }

    /// Issues `leaf` with a new key. The certificate expires with the authority at the latest.
    pub fn issue(&self, leaf: &Leaf, validity: Validity) -> Result<IssuedCert, PkiError> {
        let key = new_key()?;
        Ok(IssuedCert { certificate: self.certify(leaf, validity, &key)?, key: key.serialize_pem() })
    }

    /// Issues `leaf` for the public key of a PEM signing request, after checking the request's
    /// signature. The names in the request are ignored.
    pub fn sign_request(&self, request: &str, leaf: &Leaf, validity: Validity) -> Result<String, PkiError> {
        let request = CertificateSigningRequestParams::from_pem(request)
            .map_err(|error| PkiError::Read { what: "a certificate request", why: error.to_string() })?;
        self.certify(leaf, validity, &request.public_key)
    }

    fn certify(&self, leaf: &Leaf, validity: Validity, key: &impl PublicKeyData) -> Result<String, PkiError> {
        let making = |cause| PkiError::Make { doing: "issuing a certificate", cause };
        let mut params =
            parameters(&leaf.common_name, leaf.organization.as_deref(), validity.within(&self.info)?);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match leaf.usage {
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::ClientAndServer => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
        };
        params.use_authority_key_identifier_extension = true;
        for name in &leaf.dns_names {
            params.subject_alt_names.push(SanType::DnsName(name.as_str().try_into().map_err(making)?));
        }
        params.subject_alt_names.extend(leaf.addresses.iter().map(|address| SanType::IpAddress(*address)));
        Ok(params.signed_by(key, &self.issuer).map_err(making)?.pem())
    }

    /// Whether this authority issued `certificate`, by key identifier.
    pub fn issued(&self, certificate: &CertInfo) -> bool {
        certificate.issuer_key_id.is_some() && certificate.issuer_key_id == self.info.own_key_id
    }
}

fn self_signed(common_name: &str, key: &KeyPair, validity: Validity) -> Result<String, PkiError> {
    let mut params = parameters(common_name, None, validity);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    let making = |cause| PkiError::Make { doing: "signing an authority", cause };
    Ok(params.self_signed(key).map_err(making)?.pem())
}

pub(super) fn parameters(
    common_name: &str,
    organization: Option<&str>,
    validity: Validity,
) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mut subject = DistinguishedName::new();
    if let Some(organization) = organization {
        subject.push(DnType::OrganizationName, organization);
    }
    subject.push(DnType::CommonName, common_name);
    params.distinguished_name = subject;
    params.not_before = SystemTime::from(validity.from).into();
    params.not_after = SystemTime::from(validity.to).into();
    params
}

pub(super) fn new_key() -> Result<KeyPair, PkiError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
        .map_err(|cause| PkiError::Make { doing: "generating a key", cause })
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

    fn now() -> Timestamp {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    fn valid_for(lifetime: Duration) -> Validity {
        Validity::starting(now(), lifetime).unwrap()
    }

    fn authority(lifetime: Duration) -> Authority {
        let ca = Authority::generate("kubernetes", valid_for(lifetime)).unwrap();
        Authority::from_pem(&ca.certificate, &ca.key).unwrap()
    }

    fn leaf() -> Leaf {
        Leaf {
            common_name: "kube-apiserver".to_owned(),
            organization: Some("system:masters".to_owned()),
            dns_names: vec!["kubernetes".to_owned(), "localhost".to_owned()],
            addresses: vec!["127.0.0.1".parse().unwrap(), "10.96.0.1".parse().unwrap()],
            usage: Usage::ClientAndServer,
        }
    }

    #[test]
    fn an_issued_certificate_has_the_requested_contents() {
        let ca = authority(YEAR);
        let issued = ca.issue(&leaf(), valid_for(Duration::from_hours(1))).unwrap();
        let info = CertInfo::from_pem(&issued.certificate).unwrap();
        assert_eq!(info.common_name, "kube-apiserver");
        assert_eq!(info.organizations, ["system:masters"]);
        assert_eq!(info.dns_names, ["kubernetes", "localhost"]);
        assert_eq!(info.addresses, leaf().addresses);
        assert_eq!(info.not_before, now() - SignedDuration::from_mins(30));
        assert_eq!(info.not_after, now() + SignedDuration::from_hours(1));
        assert!(info.for_servers && info.for_clients && !info.is_authority);
        assert!(ca.issued(&info));
        assert!(!authority(YEAR).issued(&info), "another authority of the same name did not issue it");
    }

    #[test]
    fn a_machine_whose_clock_is_hours_slow_accepts_certificates() {
        let ca = authority(YEAR);
        let issued = ca.issue(&leaf(), valid_for(YEAR)).unwrap();
        for info in [&ca.info, &CertInfo::from_pem(&issued.certificate).unwrap()] {
            assert_eq!(info.not_before, now() - SignedDuration::from_hours(24));
        }
    }

    #[test]
    fn a_certificate_expires_with_its_authority() {
        let ca = authority(Duration::from_hours(1));
        let issued = ca.issue(&leaf(), valid_for(YEAR)).unwrap();
        let info = CertInfo::from_pem(&issued.certificate).unwrap();
        assert_eq!(info.not_after, now() + SignedDuration::from_hours(1));
        let later = Validity::starting(now() + SignedDuration::from_hours(2), YEAR).unwrap();
        assert!(matches!(ca.issue(&leaf(), later), Err(PkiError::Validity { .. })));
    }

    #[test]
    fn a_certificate_with_the_key_of_another_is_refused() {
        let one = Authority::generate("one", valid_for(YEAR)).unwrap();
        let other = Authority::generate("other", valid_for(YEAR)).unwrap();
        let error = Authority::from_pem(&one.certificate, &other.key).unwrap_err();
        assert!(matches!(error, PkiError::Mismatch { subject } if subject == "one"));
    }

    #[test]
    fn private_keys_appear_in_no_debug_output_or_error() {
        let ca = Authority::generate("ca", valid_for(YEAR)).unwrap();
        let body = ca.key.lines().nth(1).unwrap();
        assert!(!format!("{ca:?}").contains(body));
        let broken = ca.key.replacen(body, &body[4..], 1);
        let error = Authority::from_pem(&ca.certificate, &broken).unwrap_err();
        assert!(!format!("{error:?} {error}").contains(body));
    }

    #[test]
    fn names_in_a_signing_request_are_ignored() {
        let key = new_key().unwrap();
        let asked = parameters("system:admin", Some("system:masters"), valid_for(YEAR));
        let request = asked.serialize_request(&key).unwrap().pem().unwrap();
        let ca = authority(YEAR);
        let certificate = ca.sign_request(&request, &leaf(), valid_for(YEAR)).unwrap();
        let info = CertInfo::from_pem(&certificate).unwrap();
        assert_eq!(info.common_name, "kube-apiserver");
        assert!(ca.issued(&info) && !info.is_authority);
        assert_eq!(info.public_key, key.subject_public_key_info());
    }

    #[test]
    fn a_request_with_a_bad_signature_is_refused() {
        let asked = parameters("x", None, valid_for(YEAR));
        let request = asked.serialize_request(&new_key().unwrap()).unwrap();
        let mut der = request.der().to_vec();
        *der.last_mut().unwrap() ^= 1;
        let pem = format!(
            "-----BEGIN CERTIFICATE REQUEST-----\n{}\n-----END CERTIFICATE REQUEST-----\n",
            base64::Engine::encode(&base64::engine::general_purpose::STANDARD, der)
        );
        let refused = authority(YEAR).sign_request(&pem, &leaf(), valid_for(YEAR));
        assert!(matches!(refused, Err(PkiError::Read { .. })));
    }

    #[test]
    fn an_authority_is_a_ca_certificate() {
        let ca = Authority::generate("etcd", valid_for(YEAR)).unwrap();
        assert!(CertInfo::from_pem(&ca.certificate).unwrap().is_authority);
    }
}
