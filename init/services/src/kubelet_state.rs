//! The state of the kubelet's certificates, on which its configuration depends.

use std::path::{Path, PathBuf};

use machine_config::pem::Certificate;
use node_common::paths;
use trust::pki::CertInfo;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeIdentity {
    /// The kubelet presents the bootstrap token.
    None,
    /// The kubelet presents its certificate of the old CA, to get one of the new CA.
    OfOldCa,
    Certificate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KubeletState {
    pub identity: NodeIdentity,
    /// Selects one of the kubelet's directories. Certificates in those before it start in the future.
    pub directory: u8,
}

impl From<NodeIdentity> for KubeletState {
    fn from(identity: NodeIdentity) -> Self {
        Self { identity, directory: 0 }
    }
}

/// Where the kubelet keeps its certificates. It finds none there after a change of the CA, and so requests new ones.
pub fn certificate_directory(kubernetes_ca: &Certificate, number: u8) -> PathBuf {
    // Other programs report an unreadable CA.
    let ca = CertInfo::from_pem(kubernetes_ca.as_pem()).map(|ca| ca.key_id()).unwrap_or_default();
    let name = if number == 0 { ca } else { format!("{ca}-{number}") };
    Path::new(paths::KUBELET_STATE).join("pki").join(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_first_ca_moves_the_kubelets_certificates() {
        let [old, new] = ["kubernetes"; 2].map(|name| fixture::authority(name).certificate);
        assert_eq!(certificate_directory(&old.and(&new), 0), certificate_directory(&old, 0));
        assert_ne!(certificate_directory(&new.and(&old), 0), certificate_directory(&old, 0));
    }
}
