//! Certificates of this machine's services: issued at each boot, renewed after two thirds of their lifetime.

use std::collections::BTreeMap;

use jiff::Timestamp;
use machine_config::pem;
use trust::pki::{Authority, CertInfo, IssuedCert, Leaf, PkiError, Validity};

use super::task::PkiAgentError;
use crate::{CertificateSpec, Issuer};

/// The specs of a role, and the certificates issued for them since the agent started.
pub(super) struct Certificates<'a> {
    specs: &'a [CertificateSpec],
    authorities: BTreeMap<Issuer, Authority>,
    issued: BTreeMap<&'static str, CertInfo>,
}

impl<'a> Certificates<'a> {
    /// `existing` finds a certificate from before a restart of the agent. It is kept if it still fits its spec.
    pub(super) fn new(
        specs: &'a [CertificateSpec],
        authorities: &BTreeMap<Issuer, pem::Authority>,
        existing: impl Fn(&str) -> Option<CertInfo>,
    ) -> Result<Self, PkiAgentError> {
        let load = |(issuer, pem): (&Issuer, &pem::Authority)| {
            Authority::from_pem(pem.certificate.as_pem(), pem.key.as_pem())
                .map(|authority| (*issuer, authority))
                .map_err(|source| PkiAgentError::Authority { issuer: *issuer, source })
        };
        let authorities = authorities.iter().map(load).collect::<Result<BTreeMap<Issuer, Authority>, _>>()?;
        let fitting = |spec: &CertificateSpec| {
            let info = existing(spec.name)?;
            let is_issuer = authorities.get(&spec.issuer)?.issued(&info);
            (is_issuer && fits(&spec.leaf, &info)).then_some((spec.name, info))
        };
        let issued = specs.iter().filter_map(fitting).collect();
        Ok(Self { specs, authorities, issued })
    }

    /// Issues the certificates that are missing or due for renewal.
    pub(super) fn renew(
        &mut self,
        now: Timestamp,
    ) -> Result<Vec<(&'a CertificateSpec, IssuedCert)>, PkiAgentError> {
        let mut renewed = Vec::new();
        for spec in self.specs {
            let Some(authority) = self.authorities.get(&spec.issuer) else { continue };
            if !needs_renewal(self.issued.get(spec.name), now) {
                continue;
            }
            let issue = || -> Result<(IssuedCert, CertInfo), PkiError> {
                let issued = authority.issue(&spec.leaf, Validity::starting(now, spec.lifetime)?)?;
                let info = CertInfo::from_pem(&issued.certificate)?;
                Ok((issued, info))
            };
            let (issued, info) =
                issue().map_err(|source| PkiAgentError::Issue { name: spec.name, source })?;
            self.issued.insert(spec.name, info);
            renewed.push((spec, issued));
        }
        Ok(renewed)
    }
}

fn fits(leaf: &Leaf, info: &CertInfo) -> bool {
    info.common_name == leaf.common_name
        && info.organizations.iter().eq(leaf.organization.iter())
        && info.dns_names == leaf.dns_names
        && info.addresses == leaf.addresses
}

fn needs_renewal(certificate: Option<&CertInfo>, now: Timestamp) -> bool {
    certificate.is_none_or(|certificate| certificate.due_in(now).is_zero())
}

#[cfg(test)]
mod tests {
    use fixture::{authority, made};
    use jiff::SignedDuration;
    use machine_config::service::Group;
    use trust::pki::Usage;

    use super::*;
    use crate::{ADMIN_LIFETIME, ORDINARY_LIFETIME};

    #[test]
    fn certificates_are_renewed_after_two_thirds_of_their_lifetime() {
        let leaf = Leaf {
            common_name: "e1".to_owned(),
            organization: None,
            dns_names: vec!["e1".to_owned()],
            addresses: vec![],
            usage: Usage::ClientAndServer,
        };
        let spec = |name, lifetime| CertificateSpec {
            name,
            issuer: Issuer::Etcd,
            leaf: leaf.clone(),
            lifetime,
            readers: Group::EtcdKeys,
        };
        let specs = [spec("peer", ORDINARY_LIFETIME), spec("admin", ADMIN_LIFETIME)];
        let authorities = BTreeMap::from([(Issuer::Etcd, authority("etcd"))]);
        let mut certificates = Certificates::new(&specs, &authorities, |_| None).unwrap();
        let mut renewed = |hours| -> Vec<&str> {
            let now = made() + SignedDuration::from_hours(hours);
            certificates.renew(now).unwrap().iter().map(|(spec, _)| spec.name).collect()
        };
        assert_eq!(renewed(0), ["peer", "admin"]);
        // The lifetime of `admin` begins 12 hours before.
        assert!(renewed(11).is_empty());
        assert_eq!(renewed(13), ["admin"]);
        assert_eq!(renewed(61 * 24), ["peer", "admin"]);
    }

    #[test]
    fn a_restarted_agent_replaces_only_certificates_that_no_longer_fit() {
        let mut specs = [CertificateSpec {
            name: "apiserver",
            issuer: Issuer::Kubernetes,
            leaf: Leaf {
                common_name: "kube-apiserver".to_owned(),
                organization: None,
                dns_names: vec!["lb1".to_owned()],
                addresses: vec![[10, 0, 0, 1].into()],
                usage: Usage::Server,
            },
            lifetime: ORDINARY_LIFETIME,
            readers: Group::ApiserverKeys,
        }];
        let authorities = BTreeMap::from([(Issuer::Kubernetes, authority("kubernetes"))]);
        let issued = Certificates::new(&specs, &authorities, |_| None).unwrap().renew(made()).unwrap();
        let pem = issued[0].1.certificate.clone();
        let renewed = |specs: &[CertificateSpec], authorities| {
            let existing = |_: &str| CertInfo::from_pem(&pem).ok();
            Certificates::new(specs, authorities, existing).unwrap().renew(made()).unwrap().len()
        };
        assert_eq!(renewed(&specs, &authorities), 0);
        let others = BTreeMap::from([(Issuer::Kubernetes, authority("kubernetes"))]);
        assert_eq!(renewed(&specs, &others), 1, "the CA is another one");
        specs[0].leaf.dns_names.push("lb2".to_owned());
        assert_eq!(renewed(&specs, &authorities), 1, "a load balancer was added");
    }
}
