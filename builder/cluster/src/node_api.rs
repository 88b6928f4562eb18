//! Certificates of the node API, and the files that its clients need.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use machine_config::link::Traffic;
use machine_config::machine::{Api, Machine};
use machine_config::pem::{self, BadPem};
use machine_config::{ClusterName, MachineConfig, MachineName, Part, RoleName};
use node_api::Role;
use serde::{Deserialize, Serialize};
use trust::pki::{Authority, IssuedCert, Leaf, PkiError, Usage};

use super::description::{Plan, PlannedMachine};
use super::secrets::{Secrets, valid_for_days};

/// The directory of the client files, below the cluster's. Each identity has a `NAME.crt` and a `NAME.key`.
pub const DIRECTORY: &str = "node-api";
pub const CA_FILE: &str = "ca.crt";
pub const MACHINES_FILE: &str = "machines.toml";
/// The identity that `slipway cluster new` creates.
pub const ADMIN: &str = "admin";

/// The kubeconfig of an identity, if it has one of its own.
pub fn kubeconfig_path(cluster: &Path, identity: &str) -> PathBuf {
    cluster.join(DIRECTORY).join(format!("{identity}.kubeconfig"))
}

#[derive(Debug, thiserror::Error)]
pub enum NodeApiError {
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Pem(#[from] BadPem),
}

/// The CA of the node API.
#[derive(Debug)]
pub struct NodeApi {
    for_servers: Authority,
    for_clients: Authority,
    trusted: pem::Certificate,
}

impl NodeApi {
    pub fn load(secrets: &Secrets) -> Result<Self, NodeApiError> {
        let ca = &secrets.node_api_ca;
        Ok(Self { for_servers: ca.for_servers()?, for_clients: ca.for_clients()?, trusted: ca.trusted() })
    }

    /// Issues a machine's server certificate.
    ///
    /// `days` should be the lifetime of the CA: the machine has no CA key, so it cannot renew the certificate, and after
    /// the certificate expires no client can connect.
    pub fn server(&self, machine: &Machine, days: u32, now: Timestamp) -> Result<Api, NodeApiError> {
        let leaf = Leaf {
            common_name: machine.name.to_string(),
            organization: None,
            dns_names: vec![machine.name.to_string()],
            addresses: machine.addresses_for(Traffic::NodeApi).iter().collect(),
            usage: Usage::Server,
        };
        let IssuedCert { certificate, key } = self.for_servers.issue(&leaf, valid_for_days(days, now)?)?;
        Ok(Api {
            ca: self.trusted.clone(),
            certificate: Some(certificate.try_into()?),
            key: Some(key.try_into()?),
        })
    }

    /// Issues a client certificate. Its organization is the client's role.
    pub fn client(
        &self,
        name: &str,
        role: Role,
        days: u32,
        now: Timestamp,
    ) -> Result<IssuedCert, NodeApiError> {
        let leaf = Leaf {
            common_name: name.to_owned(),
            organization: Some(role.organization()),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            usage: Usage::Client,
        };
        Ok(self.for_clients.issue(&leaf, valid_for_days(days, now)?)?)
    }
}

/// The contents of `machines.toml`: the machines that a client can connect to. Older versions of `slipway` read it, too: those
/// since 35c7354 ignore what they do not know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Inventory {
    pub cluster: ClusterName,
    #[serde(rename = "machine")]
    pub machines: Vec<InventoryMachine>,
    /// The role of each pool.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<MachineName, RoleName>,
    /// They know the members. Empty without pools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub control_planes: Vec<MachineName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct InventoryMachine {
    pub name: MachineName,
    pub role: RoleName,
    pub address: IpAddr,
}

impl Inventory {
    pub fn of(plan: &Plan) -> Self {
        let machine = |machine: &PlannedMachine| InventoryMachine {
            name: machine.name.clone(),
            role: machine.role.clone(),
            address: plan.network.member(machine).address_for(Traffic::NodeApi),
        };
        let planes = plan.with_part(Part::ControlPlane).filter(|_| !plan.pools.is_empty());
        Self {
            cluster: plan.name.clone(),
            machines: plan.machines.iter().map(machine).collect(),
            pools: plan.pools.iter().map(|pool| (pool.name.clone(), pool.role.clone())).collect(),
            control_planes: planes.map(|machine| machine.name.clone()).collect(),
        }
    }

    /// Adds the machines that are in no plan any more, but have not been shut down yet.
    pub fn with(mut self, configs: impl IntoIterator<Item = MachineConfig>) -> Self {
        let (pools, machines): (Vec<_>, Vec<_>) =
            configs.into_iter().partition(|it| it.header.pool.is_some());
        for MachineConfig { header, cluster, .. } in pools {
            self.control_planes.extend(cluster.with_part(Part::ControlPlane).map(|it| it.name.clone()));
            self.pools.insert(header.machine, header.role);
        }
        self.machines.extend(machines.into_iter().map(|config| InventoryMachine {
            address: config.address_for(Traffic::NodeApi),
            name: config.header.machine,
            role: config.header.role,
        }));
        self
    }
}

#[cfg(test)]
mod tests {
    use trust::pki::CertInfo;

    use super::*;
    use crate::description;

    #[test]
    fn client_certificates_have_a_role_and_cannot_serve() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let plan = description::demo();
        let secrets = Secrets::generate(&plan, now).unwrap();
        for role in Role::ALL {
            let issued = NodeApi::load(&secrets).unwrap().client("ann", role, 7, now).unwrap();
            let info = CertInfo::from_pem(&issued.certificate).unwrap();
            assert_eq!(info.common_name, "ann");
            assert_eq!(Role::of_organizations(info.organizations.iter().map(String::as_str)), Some(role));
            assert!(info.for_clients && !info.for_servers && !info.is_authority);
            assert_eq!(info.not_after, now + jiff::SignedDuration::from_hours(7 * 24));
        }
    }

    #[test]
    fn an_inventory_survives_a_round_trip() {
        let inventory = Inventory::of(&description::demo());
        let text = toml::to_string(&inventory).unwrap();
        assert_eq!(toml::from_str::<Inventory>(&text).unwrap(), inventory);
    }
}
