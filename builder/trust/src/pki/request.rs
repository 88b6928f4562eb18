//! Certificate signing requests, as the approver of kubelet certificates reads them.

use std::net::IpAddr;

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer;

use super::PkiError;
use super::cert_info::{address, texts};

/// The names that a request asks for. Its signature is checked when it is signed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    pub common_names: Vec<String>,
    pub organizations: Vec<String>,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// Number of other alternative names: mail addresses, URIs, malformed addresses.
    pub other_names: usize,
    /// See [`super::member::id`].
    pub member_id: String,
}

impl Request {
    /// Reads a PEM request.
    pub fn from_pem(text: &[u8]) -> Result<Self, PkiError> {
        let unreadable = |why: String| PkiError::Read { what: "a certificate request", why };
        let (_, pem) = parse_x509_pem(text).map_err(|e| unreadable(e.to_string()))?;
        let (_, request) =
            X509CertificationRequest::from_der(&pem.contents).map_err(|e| unreadable(e.to_string()))?;
        let subject = &request.certification_request_info.subject;
        let mut names = Self {
            common_names: texts(subject.iter_common_name())?,
            organizations: texts(subject.iter_organization())?,
            member_id: super::member::id(request.certification_request_info.subject_pki.raw),
            ..Self::default()
        };
        for extension in request.requested_extensions().into_iter().flatten() {
            let ParsedExtension::SubjectAlternativeName(alternatives) = extension else { continue };
            for name in &alternatives.general_names {
                match name {
                    GeneralName::DNSName(dns) => names.dns_names.push((*dns).to_owned()),
                    GeneralName::IPAddress(octets) if address(octets).is_some() => {
                        names.addresses.extend(address(octets));
                    }
                    _ => names.other_names = names.other_names.saturating_add(1),
                }
            }
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::string::{BmpString, TeletexString};
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair, SanType};

    use super::*;

    fn request(mut params: CertificateParams, common_name: DnValue) -> Vec<u8> {
        let mut subject = DistinguishedName::new();
        subject.push(DnType::OrganizationName, "system:nodes");
        subject.push(DnType::CommonName, common_name);
        params.distinguished_name = subject;
        params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap().into_bytes()
    }

    #[test]
    fn all_names_of_a_request_are_read() {
        let mut params = CertificateParams::new(["w1".to_owned(), "10.77.0.21".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI("spiffe://elsewhere".try_into().unwrap()));
        let request = Request::from_pem(&request(params, "system:node:w1".into())).unwrap();
        assert_eq!(request.common_names, ["system:node:w1"]);
        assert_eq!(request.organizations, ["system:nodes"]);
        assert_eq!(request.dns_names, ["w1"]);
        assert_eq!(request.addresses, ["10.77.0.21".parse::<IpAddr>().unwrap()]);
        assert_eq!(request.other_names, 1);
    }

    #[test]
    fn subjects_in_t61_or_bmp_strings_are_refused() {
        let t61 = DnValue::TeletexString(TeletexString::try_from("system:node:w1").unwrap());
        let bmp = DnValue::BmpString(BmpString::try_from("system:node:w1").unwrap());
        for common_name in [t61, bmp] {
            let request = request(CertificateParams::default(), common_name);
            assert!(matches!(Request::from_pem(&request), Err(PkiError::Read { .. })));
        }
    }

    #[test]
    fn text_that_is_no_request_is_refused() {
        let wrong = "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n";
        assert!(Request::from_pem(wrong.as_bytes()).is_err());
        assert!(Request::from_pem(b"").is_err());
    }
}
