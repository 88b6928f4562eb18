//! The certificates that services need. The pki agent issues them.

use std::time::Duration;

use machine_config::service::Group;
use trust::pki::Leaf;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Issuer {
    Etcd,
    EtcdClient,
    Kubernetes,
    FrontProxy,
}

pub(crate) const ORDINARY_LIFETIME: Duration = Duration::from_hours(90 * 24);
/// For certificates that grant every permission.
pub(crate) const ADMIN_LIFETIME: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertificateSpec {
    /// The files are `NAME.crt` and `NAME.key`.
    pub name: &'static str,
    pub issuer: Issuer,
    pub leaf: Leaf,
    pub lifetime: Duration,
    /// May read the key.
    pub readers: Group,
}
