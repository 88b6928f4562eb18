//! A CA of the cluster, and the steps in which a new one replaces it.
//!
//! Machines change one by one, so in each step they accept the certificates of the steps before and after it.

use jiff::Timestamp;
use machine_config::pem::{self, Certificate, PrivateKey};
use serde::{Deserialize, Serialize};
use trust::pki::{self, CertInfo, PkiError, Validity};

use super::secrets::SecretsError;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Ca {
    pub certificate: Certificate,
    pub key: PrivateKey,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<NextCa>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct NextCa {
    step: Step,
    certificate: Certificate,
    key: PrivateKey,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Machines start to trust the new CA.
    Trust,
    /// All machines trust the new CA. People and pods learn about it before the API servers use it.
    Pause,
    /// Control planes and etcd members issue certificates of the new CA.
    Issue,
    /// Nodes request certificates of the new CA, and services restart with theirs. Control planes sign the requests, so
    /// all of them must have taken the step before.
    Renew,
    /// Machines trust only the new CA.
    Drop,
}

impl Ca {
    pub fn generate(name: &str, validity: Validity) -> Result<Self, SecretsError> {
        let ca = pki::Authority::generate(name, validity)?;
        Ok(Self { certificate: ca.certificate.try_into()?, key: ca.key.try_into()?, next: None })
    }

    /// Extends a CA that is in the last third of its lifetime. It keeps its key, so that certificates from before stay
    /// valid.
    pub fn extend(&mut self, validity: Validity, now: Timestamp) -> Result<(), SecretsError> {
        let is_due = CertInfo::from_pem(self.certificate.as_pem())?.due_in(now).is_zero();
        if is_due && self.next.is_none() {
            let extended = pki::Authority::extend(self.certificate.as_pem(), self.key.as_pem(), validity)?;
            self.certificate = extended.try_into()?;
        }
        Ok(())
    }

    /// The present step, if a new CA replaces this one.
    pub fn step(&self) -> Option<Step> {
        self.next.as_ref().map(|next| next.step)
    }

    /// Takes the first step.
    pub fn replace(&mut self, validity: Validity) -> Result<(), SecretsError> {
        let name = CertInfo::from_pem(self.certificate.as_pem())?.common_name;
        let Self { certificate, key, .. } = Self::generate(&name, validity)?;
        self.next = Some(NextCa { step: Step::Trust, certificate, key });
        Ok(())
    }

    /// Takes the next step. All machines must have taken the present one.
    pub fn advance(&mut self) {
        let Some(next) = self.next.take() else { return };
        let step = match next.step {
            Step::Trust => Step::Pause,
            Step::Pause => Step::Issue,
            Step::Issue => Step::Renew,
            Step::Renew => Step::Drop,
            Step::Drop => {
                *self = Self { certificate: next.certificate, key: next.key, next: None };
                return;
            }
        };
        self.next = Some(NextCa { step, ..next });
    }

    /// For machines that issue certificates.
    pub fn authority(&self) -> pem::Authority {
        let (certificate, key) = self.issuer(Step::Issue);
        let trusted = self.trusted();
        let trust_bundle = (trusted != *certificate).then_some(trusted);
        pem::Authority { certificate: certificate.clone(), key: key.clone(), trust_bundle }
    }

    /// Issues the certificates that machines cannot issue.
    pub fn for_servers(&self) -> Result<pki::Authority, PkiError> {
        load(self.issuer(Step::Issue))
    }

    /// Issues certificates of people and programs. They get those of the new CA early, so that they change only once.
    pub fn for_clients(&self) -> Result<pki::Authority, PkiError> {
        load(self.issuer(Step::Pause))
    }

    /// The certificates that machines and clients trust. Nodes have certificates of the first one.
    pub fn trusted(&self) -> Certificate {
        match &self.next {
            None => self.certificate.clone(),
            Some(next) => match next.step {
                Step::Trust | Step::Pause | Step::Issue => self.certificate.and(&next.certificate),
                Step::Renew => next.certificate.and(&self.certificate),
                Step::Drop => next.certificate.clone(),
            },
        }
    }

    /// The new CA from step `first` on, and until then the old one.
    fn issuer(&self, first: Step) -> (&Certificate, &PrivateKey) {
        match &self.next {
            Some(next) if next.step >= first => (&next.certificate, &next.key),
            _ => (&self.certificate, &self.key),
        }
    }
}

fn load((certificate, key): (&Certificate, &PrivateKey)) -> Result<pki::Authority, PkiError> {
    pki::Authority::from_pem(certificate.as_pem(), key.as_pem())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::RootCertStore;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, UnixTime};
    use rustls::server::WebPkiClientVerifier;
    use trust::pki::{Leaf, Usage};

    use super::*;
    use crate::secrets::valid_for_days;

    fn validity() -> Validity {
        valid_for_days(90, Timestamp::now()).unwrap()
    }

    /// A CA in each step, from before the first until after the last.
    fn steps() -> Vec<Ca> {
        let mut ca = Ca::generate("kubernetes", validity()).unwrap();
        let mut steps = vec![ca.clone()];
        ca.replace(validity()).unwrap();
        while ca.step().is_some() {
            steps.push(ca.clone());
            ca.advance();
        }
        steps.push(ca);
        steps
    }

    fn leaf(issuer: (&Certificate, &PrivateKey)) -> String {
        let leaf = Leaf {
            common_name: "w1".to_owned(),
            organization: None,
            dns_names: vec![],
            addresses: vec![],
            usage: Usage::Client,
        };
        load(issuer).unwrap().issue(&leaf, validity()).unwrap().certificate
    }

    fn accepts(ca: &Ca, leaf: &str) -> bool {
        let mut roots = RootCertStore::empty();
        for trusted in CertificateDer::pem_slice_iter(ca.trusted().as_pem().as_bytes()) {
            roots.add(trusted.unwrap()).unwrap();
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let leaf = CertificateDer::from_pem_slice(leaf.as_bytes()).unwrap();
        verifier.verify_client_cert(&leaf, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn machines_in_neighbouring_steps_accept_each_others_certificates() {
        let steps = steps();
        for neighbours in steps.windows(2) {
            for ca in neighbours {
                // The certificates of people, of services and of nodes.
                for leaf in [Step::Pause, Step::Issue, Step::Renew].map(|first| leaf(ca.issuer(first))) {
                    for other in neighbours {
                        assert!(accepts(other, &leaf), "{:?}, {:?}", ca.step(), other.step());
                    }
                }
            }
        }
        let (first, last) = (&steps[0], &steps[steps.len() - 1]);
        assert!(!accepts(last, &leaf(first.issuer(Step::Pause))), "the old CA is still trusted");
        assert_eq!(last.authority(), steps[steps.len() - 2].authority(), "machines need another config");
    }

    #[test]
    fn nodes_request_certificates_of_the_new_ca_when_all_control_planes_issue_them() {
        let first = |ca: &Ca| CertInfo::from_pem(ca.trusted().as_pem()).unwrap();
        for neighbours in steps().windows(2) {
            let [before, after] = neighbours else { panic!() };
            if first(before) != first(after) {
                for ca in neighbours {
                    let issuer = CertInfo::from_pem(ca.authority().certificate.as_pem()).unwrap();
                    assert_eq!(issuer, first(after), "{:?}", ca.step());
                }
            }
        }
    }
}
