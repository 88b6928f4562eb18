//! The section `[files]`.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

#[derive(Debug, Clone, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Files {
    /// A Policy of `audit.k8s.io/v1`. Default: the metadata of all requests, except health checks and leases.
    #[schemars(example = &"audit.yaml")]
    pub(crate) audit_policy: Option<PathBuf>,
    /// A PodSecurityConfiguration with defaults and exemptions. It overrides `pod-security` of `[kubernetes]`.
    #[schemars(example = &"pod-security.yaml")]
    pub(crate) pod_security: Option<PathBuf>,
    /// A file with CoreDNS server blocks for your own domains.
    #[schemars(example = &"Corefile")]
    pub(crate) coredns: Option<PathBuf>,
    /// PEM files with CAs for registries, the OIDC provider and a proxy that inspects TLS, besides the public ones.
    #[schemars(example = ["company-ca.pem"])]
    pub(crate) certificates: Vec<PathBuf>,
    /// Paths and texts, after [`crate::files::read`].
    #[serde(skip)]
    pub(crate) texts: Vec<(PathBuf, String)>,
}

impl Files {
    pub(crate) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.audit_policy, &self.pod_security, &self.coredns]
            .into_iter()
            .flatten()
            .chain(&self.certificates)
    }
}
