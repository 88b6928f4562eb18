//! The payload of the signed machine config.
//!
//! Rules that involve several machines (quorum sizes, overlapping networks, duplicate addresses) are
//! checked by `slipway cluster new`. A config has only the secrets that the machine's parts need.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub use crate::disk::{DiskSelector, DiskSize};
use crate::encryption::EncryptionKeys;
use crate::etcd_quota::EtcdQuota;
use crate::families::{Dual, Ip as _, nth_address};
use crate::host::url_host;
use crate::kubernetes::{Kubernetes, node_pod_prefix};
use crate::link::{ExtraAddress, Traffic};
pub use crate::log::{Log, SyslogServer};
use crate::name::{ClusterId, ClusterName, MachineName, Part, RoleName};
pub use crate::network::{Addressing, Ipv6Settings, Network};
use crate::node_label::Taint;
use crate::pem::{Authority, Certificate, PrivateKey, PublicKey, Secret};
use crate::pool::Pool;
use crate::programs::Programs;
use crate::proxy::Proxy;
use crate::registry::Registries;
use crate::snapshot_store::SnapshotStore;
use crate::span::Span;
use crate::system::System;
use crate::volumes::Volumes;
use crate::{is_default, mac};

/// The newest schema that this crate reads.
pub const SCHEMA: u32 = 6;

#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    #[error(
        "schema {found} is too new: this image reads up to {SCHEMA}; boot a newer image or sign an older schema"
    )]
    SchemaTooNew { found: u32 },
    #[error("{0}")]
    Toml(#[from] toml::de::Error),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct MachineConfig {
    pub schema: u32,
    /// Whether a machine that boots from a medium installs the system to its disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub install: bool,
    /// Whether the machine clears the disk that `disk` selects, if it has data and the machine has no disk yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wipe: bool,
    pub header: Header,
    pub network: Network,
    #[serde(default, skip_serializing_if = "System::is_default")]
    pub system: System,
    pub cluster: Cluster,
    pub api: Api,
    #[serde(rename = "role")]
    pub parts: PartConfigs,
    /// The blank disk that the machine partitions on its first boot. Default: the only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskSelector>,
    /// The disk that mirrors `disk`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mirror: Option<DiskSelector>,
    /// The public half of the recovery key for encrypted disks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disk_recovery: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes: Volumes,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<Log>,
    /// For machines that run containerd.
    #[serde(default, rename = "registry", skip_serializing_if = "Registries::is_empty")]
    pub registries: Registries,
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy: Option<Proxy>,
    /// CAs that the machine trusts besides the public ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificates: Option<Certificate>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub programs: Programs,
}

/// The sections without secrets, parsed from a text that `redact` has processed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PlainConfig {
    pub disk: Option<DiskSelector>,
    pub mirror: Option<DiskSelector>,
    pub disk_recovery: Option<String>,
    #[serde(default)]
    pub volumes: Volumes,
    #[serde(default)]
    pub install: bool,
    pub header: Header,
    pub network: Network,
    #[serde(default)]
    pub system: System,
    pub cluster: Cluster,
}

/// The machine that a config is for, its version and its dates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Header {
    pub cluster: ClusterName,
    pub cluster_id: ClusterId,
    pub machine: MachineName,
    /// In the signed config of a pool, `machine` is this name, too. Each member replaces it by its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pool: Option<MachineName>,
    pub role: RoleName,
    /// MAC address of the NIC to use, `aa:bb:cc:dd:ee:ff` in lower case. Machines without it refuse the config.
    /// Default: the first Ethernet NIC of any machine with the right role.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "mac::lower_case")]
    pub mac: Option<String>,
    /// Increases with every change. Machines refuse a lower serial than the stored one.
    pub serial: u64,
    pub issued: Timestamp,
    /// No machine accepts the config for the first time after this. Machines that have accepted it keep it.
    pub expires: Timestamp,
}

/// The cluster, as far as a machine has to know it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Cluster {
    pub endpoint: Endpoint,
    pub pod_subnet: Dual<IpNet>,
    /// The prefix length of each node's IPv4 subnet for pods, if it does not follow from `pod_subnet`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub node_prefix: Option<u8>,
    pub service_subnet: Dual<IpNet>,
    /// Each is a ServiceCIDR.
    #[serde(default, skip_serializing_if = "is_default")]
    pub more_services: Vec<IpNet>,
    /// The DNS zone of the cluster, such as `cluster.local`.
    pub domain: String,
    #[serde(default, skip_serializing_if = "Kubernetes::is_default")]
    pub kubernetes: Kubernetes,
    /// This machine and all servers. Only control planes also know the machines in `workers`.
    pub machines: Vec<Machine>,
    /// Subnets in which each address may be a worker's, including those of pools.
    #[serde(default, skip_serializing_if = "is_default")]
    pub workers: Vec<IpNet>,
    /// Control planes know all pools, and members their own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pools: Vec<Pool>,
}

/// The address by which clients reach the Kubernetes API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Endpoint {
    /// A DNS name or an address, without brackets.
    pub host: String,
    pub port: u16,
    /// An address that one of the load balancers has at any time, or one of the control planes if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_address: Option<Dual<IpAddr>>,
}

/// Certificates of the node API. No machine has the CA key: with it, root on one machine could make
/// operator certificates for all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Api {
    /// Issuer of the client certificates that the machine accepts.
    pub ca: Certificate,
    /// The machine's server certificate. Members of pools make their own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate: Option<Certificate>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: Option<PrivateKey>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Machine {
    pub name: MachineName,
    pub parts: BTreeSet<Part>,
    pub address: Dual<IpAddr>,
    /// Labels of its Node, including the zone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Taints of its Node, besides that of control planes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub taints: BTreeSet<Taint>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub extra: Vec<ExtraAddress>,
}

/// The settings of each part that the machine has.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct PartConfigs {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lb: Option<LbConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<ControlPlaneConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<WorkerConfig>,
}

impl PartConfigs {
    /// The CAs of the Kubernetes API, on machines that run a kubelet.
    pub fn kubernetes_ca(&self) -> Option<&Certificate> {
        let control_plane = self.control_plane.as_ref().map(|plane| plane.kubernetes_ca.trusted());
        control_plane.or(self.worker.as_ref().map(|worker| &worker.kubernetes_ca))
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LbConfig {
    /// For health checks of the control planes.
    pub kubernetes_ca: Certificate,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct EtcdConfig {
    /// Issues server and peer certificates.
    pub ca: Authority,
    /// Issuer of the control planes' client certificates.
    pub client_ca: Certificate,
    /// `--initial-cluster-token` of etcd.
    pub cluster_token: String,
    /// Interval of the snapshots on the machine's disk.
    #[serde(default = "snapshot_every")]
    pub snapshot_every: Span,
    /// The serial of the config that made this machine a member. After a machine was removed
    /// and added again, the new serial shows that the data on its disk is of the old member.
    #[serde(default)]
    pub member_since: u64,
    /// Where snapshots are copied to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_store: Option<SnapshotStore>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<EtcdQuota>,
}

/// The default interval of etcd snapshots.
pub fn snapshot_every() -> Span {
    Span::from_secs(6 * 3600)
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ControlPlaneConfig {
    pub kubernetes_ca: Authority,
    /// Issues the client certificate of the aggregation layer.
    pub front_proxy_ca: Authority,
    pub etcd_ca: Certificate,
    /// Issues the API server's client certificate for etcd.
    pub etcd_client_ca: Authority,
    /// Signs service account tokens.
    pub service_account_key: PrivateKey,
    pub service_account_public_key: PublicKey,
    /// Encrypts Kubernetes Secrets in etcd.
    pub encryption_key: EncryptionKeys,
    /// The token of this machine's own kubelet.
    pub bootstrap_token: BootstrapToken,
    /// The tokens of all nodes and pools. Each token admits only its machine, or members of its pool.
    pub node_tokens: BTreeMap<MachineName, BootstrapToken>,
    /// The add-ons that are on, with their settings.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addons: BTreeMap<String, toml::Table>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifests: Option<Manifests>,
}

/// The operator's own Kubernetes objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Manifests {
    /// A JSON list, compressed with gzip, in base64. Some objects are Secrets.
    pub secret: Secret,
}

impl Manifests {
    /// Control planes never delete objects of these kinds.
    pub const KINDS_WITH_DATA: [&str; 4] =
        ["Namespace", "CustomResourceDefinition", "PersistentVolume", "PersistentVolumeClaim"];
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct WorkerConfig {
    pub kubernetes_ca: Certificate,
    pub bootstrap_token: BootstrapToken,
}

/// A Kubernetes bootstrap token, with which a machine requests its first kubelet certificate.
///
/// It does not expire: a machine must be able to join again after its certificate expired while it was switched off.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct BootstrapToken {
    /// Six of `a-z0-9`; not a secret.
    pub id: String,
    /// Sixteen of `a-z0-9`.
    pub secret: Secret,
}

impl Header {
    /// The name of the machine or pool that the config was signed for.
    pub fn signed_for(&self) -> &MachineName {
        self.pool.as_ref().unwrap_or(&self.machine)
    }
}

impl Api {
    /// The certificate and its key in PEM. Empty in the signed config of a pool.
    pub fn pair(&self) -> (&str, &str) {
        (
            self.certificate.as_ref().map_or("", Certificate::as_pem),
            self.key.as_ref().map_or("", PrivateKey::as_pem),
        )
    }
}

impl MachineConfig {
    /// Whether `other` has the same settings, except for the labels and taints of Nodes.
    #[must_use]
    pub fn differs_only_in_labels(&self, other: &Self) -> bool {
        let without_labels = |config: &Self| {
            let mut config = Self { header: self.header.clone(), ..config.clone() };
            for machine in &mut config.cluster.machines {
                machine.labels.clear();
                machine.taints.clear();
            }
            for pool in &mut config.cluster.pools {
                pool.labels.clear();
                pool.taints.clear();
            }
            config
        };
        without_labels(self) == without_labels(other)
    }

    /// This machine's address in the network that carries `traffic`.
    pub fn address_for(&self, traffic: Traffic) -> IpAddr {
        self.addresses_for(traffic).first
    }

    pub fn addresses_for(&self, traffic: Traffic) -> Dual<IpAddr> {
        self.cluster
            .machine(&self.header.machine)
            .map_or(self.network.address, |own| own.addresses_for(traffic))
    }

    /// Parses a payload, after its signature has been verified. Unknown settings are refused; see [`crate::newer`].
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        check_schema(text)?;
        Ok(toml::from_str(text)?)
    }

    pub fn plain(&self) -> PlainConfig {
        let Self { disk, mirror, disk_recovery, volumes, install, header, network, system, cluster, .. } =
            self.clone();
        PlainConfig { disk, mirror, disk_recovery, volumes, install, header, network, system, cluster }
    }
}

/// Reads the schema number alone, because a newer payload may have unknown fields.
pub(crate) fn check_schema(text: &str) -> Result<(), ParseError> {
    #[derive(Deserialize)]
    struct Schema {
        schema: u32,
    }
    let Schema { schema } = crate::nesting::from_str(text)?;
    if schema > SCHEMA { Err(ParseError::SchemaTooNew { found: schema }) } else { Ok(()) }
}

impl PlainConfig {
    /// Parses a redacted config.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Ok(toml::from_str(text)?)
    }
}

impl Machine {
    /// The machine's address in the network that carries `traffic`.
    pub fn address_for(&self, traffic: Traffic) -> IpAddr {
        self.addresses_for(traffic).first
    }

    pub fn addresses_for(&self, traffic: Traffic) -> Dual<IpAddr> {
        self.extra
            .iter()
            .find(|extra| extra.carries.contains(&traffic))
            .map_or(self.address, |extra| extra.address)
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.address.iter().chain(self.extra.iter().flat_map(|extra| extra.address.iter()))
    }

    /// Whether the machine runs a kubelet.
    pub fn is_node(&self) -> bool {
        self.parts.iter().any(|part| part.is_node())
    }
}

impl Cluster {
    /// With one node, no other could take over.
    #[must_use]
    pub fn has_fast_failover(&self) -> bool {
        self.kubernetes.fast_failover == Some(true)
            && (!self.workers.is_empty()
                || self.machines.iter().filter(|machine| machine.is_node()).count() > 1)
    }

    pub fn machine(&self, name: &MachineName) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.name == *name)
    }

    /// The pool in which a member would have this name.
    pub fn pool_of(&self, name: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.has_name(name))
    }

    /// A listed machine, or a member of a pool without its address.
    pub fn machine_or_member(&self, name: &MachineName) -> Option<Machine> {
        let member = || {
            Some(
                self.pool_of(name.as_str())?
                    .member(name.clone(), self.pod_subnet.first.family().unspecified().into()),
            )
        };
        self.machine(name).cloned().or_else(member)
    }

    pub fn is_for_workers(&self, address: IpAddr) -> bool {
        self.workers.iter().any(|subnet| subnet.contains(&address))
    }

    pub fn with_part(&self, part: Part) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(move |machine| machine.parts.contains(&part))
    }

    /// The part of the machines that share the VIP.
    pub fn sharing_part(&self) -> Part {
        if self.with_part(Part::Lb).next().is_some() { Part::Lb } else { Part::ControlPlane }
    }

    /// The prefix length of each node's part of `pods`.
    pub fn node_prefix_in(&self, pods: IpNet) -> u8 {
        node_pod_prefix(pods, self.node_prefix)
    }

    /// The address of the Service `kubernetes`: the first one of the subnet.
    pub fn api_service_address(&self) -> IpAddr {
        nth_address(self.service_subnet.first, 1)
    }

    /// The address of the cluster's DNS: the tenth one of the Service subnet.
    pub fn dns_service_address(&self) -> IpAddr {
        nth_address(self.service_subnet.first, 10)
    }
}

impl Endpoint {
    pub fn url(&self) -> String {
        format!("https://{}:{}", url_host(&self.host), self.port)
    }

    pub fn is_at(&self, machine: &Machine) -> bool {
        self.host.parse().is_ok_and(|host| machine.address.includes(host))
    }

    /// The VIPs, and the host if it is an address.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.virtual_address.into_iter().flat_map(Dual::iter).chain(self.host.parse::<IpAddr>())
    }

    /// Whether clients lose this endpoint when `next` replaces it. A second family takes nothing from them.
    pub fn moves_to(&self, next: &Self) -> bool {
        let first = |endpoint: &Self| endpoint.virtual_address.map(|address| address.first);
        self.url() != next.url() || first(self) != first(next)
    }
}

impl BootstrapToken {
    /// The bearer token for HTTP: `id.secret`.
    pub fn bearer(&self) -> Secret {
        Secret::new(format!("{}.{}", self.id, self.secret.expose()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(text: &str) -> Result<Log, toml::de::Error> {
        toml::from_str(text)
    }

    #[test]
    fn syslog_servers_are_parsed_from_urls() {
        let read = log("forward = \"tcp://10.0.0.9:601\"").unwrap();
        assert_eq!(
            (read.forward.tls, read.forward.host.as_str(), read.forward.port),
            (false, "10.0.0.9", 601)
        );
        assert_eq!(String::from(read.forward), "tcp://10.0.0.9:601");
    }

    #[test]
    fn a_ca_is_required_exactly_for_tls() {
        let ca = "ca = \"-----BEGIN CERTIFICATE-----\"";
        assert!(log("forward = \"tls://logs.example:6514\"").is_err());
        assert!(log(&format!("forward = \"tcp://logs.example:601\"\n{ca}")).is_err());
        assert!(log(&format!("forward = \"tls://logs.example:6514\"\n{ca}")).is_ok());
    }

    #[test]
    fn malformed_syslog_servers_are_refused() {
        for wrong in ["udp://a:1", "tcp://a", "tcp://:1", "tcp://a:0", "tcp://a b:1", "a:1", "tcp://a:99999"]
        {
            assert!(log(&format!("forward = \"{wrong}\"")).is_err(), "{wrong}");
        }
        assert!(log("forward = \"tcp://a:1\"\nother = 1").is_err());
    }
}
