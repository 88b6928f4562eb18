//! The payload of the signed machine config.
//!
//! Rules that involve several machines (quorum sizes, overlapping networks, duplicate addresses) are
//! checked by `slipway cluster new`. A config has only the secrets that the machine's parts need.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::Ipv4Net;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::encryption::EncryptionKeys;
use crate::etcd_quota::EtcdQuota;
use crate::kubernetes::Kubernetes;
use crate::link::{ExtraAddress, ExtraNetwork, Link, Route, Traffic};
pub use crate::log::{Log, SyslogServer};
use crate::name::{ClusterId, ClusterName, MachineName, Part, RoleName};
use crate::node_label::Taint;
use crate::pem::{Authority, Certificate, PrivateKey, PublicKey, Secret};
use crate::programs::Programs;
use crate::proxy::Proxy;
use crate::registry::Registries;
use crate::snapshot_store::SnapshotStore;
use crate::span::Span;
use crate::system::System;
use crate::{is_default, mac};

/// The newest schema that this crate reads.
pub const SCHEMA: u32 = 4;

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

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Network {
    pub addressing: Addressing,
    /// The address by which other machines know this one. A DHCP server must assign the same one.
    pub address: Ipv4Addr,
    /// DNS servers. Default: those of the DHCP lease.
    #[serde(default)]
    pub resolvers: Vec<Ipv4Addr>,
    /// SNTP servers. Default: those of the DHCP lease.
    #[serde(default)]
    pub time_servers: Vec<Ipv4Addr>,
    /// DNS names of more SNTP servers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub time_server_names: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub link: Link,
    #[serde(default, skip_serializing_if = "is_default")]
    pub routes: Vec<Route>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub extra: Vec<ExtraNetwork>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "mode", deny_unknown_fields, rename_all = "kebab-case")]
pub enum Addressing {
    Dhcp {},
    Static {
        /// Address and prefix length, such as `10.0.0.5/24`.
        subnet: Ipv4Net,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        gateway: Option<Ipv4Addr>,
    },
}

/// The section that is the same in all configs of a cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Cluster {
    pub endpoint: Endpoint,
    pub pod_subnet: Ipv4Net,
    pub service_subnet: Ipv4Net,
    /// The DNS zone of the cluster, such as `cluster.local`.
    pub domain: String,
    #[serde(default, skip_serializing_if = "Kubernetes::is_default")]
    pub kubernetes: Kubernetes,
    /// All machines, including this one.
    pub machines: Vec<Machine>,
}

/// The address by which clients reach the Kubernetes API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Endpoint {
    /// A DNS name or an IPv4 address.
    pub host: String,
    pub port: u16,
    /// An address that one of the load balancers has at any time, or one of the control planes if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_address: Option<Ipv4Addr>,
}

/// Certificates of the node API. No machine has the CA key: with it, root on one machine could make
/// operator certificates for all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Api {
    /// Issuer of the client certificates that the machine accepts.
    pub ca: Certificate,
    /// The machine's server certificate.
    pub certificate: Certificate,
    pub key: PrivateKey,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Machine {
    pub name: MachineName,
    pub parts: BTreeSet<Part>,
    pub address: Ipv4Addr,
    /// Labels of its Node, including the zone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Taints of its Node, besides that of control planes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub taints: BTreeSet<Taint>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub extra: Vec<ExtraAddress>,
}

/// Selects a disk, for example `{ serial = "S4EWNX0M" }`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskSelector {
    /// The device node. Its name may change when disks are added, except in `/dev/disk/by-id`.
    #[cfg_attr(feature = "schema", schemars(example = &"/dev/sda"))]
    Path(PathBuf),
    /// The serial number or World Wide Name, as `lsblk --nodeps --output NAME,SERIAL,WWN` prints them.
    #[cfg_attr(feature = "schema", schemars(example = &"S4EWNX0M"))]
    Serial(String),
    /// `*` stands for any text.
    #[cfg_attr(feature = "schema", schemars(example = &"Samsung SSD 980*"))]
    Model(String),
    /// As on the label, or as `lsblk` prints it.
    #[cfg_attr(feature = "schema", schemars(example = &"480 GB"))]
    Size(DiskSize),
}

impl DiskSelector {
    /// Whether the selector names a disk, and not a place or a kind: another disk never matches, whatever is replaced or
    /// found first.
    pub fn is_unique(&self) -> bool {
        match self {
            Self::Serial(_) => true,
            Self::Path(path) => path.starts_with("/dev/disk/by-id"),
            Self::Model(_) | Self::Size(_) => false,
        }
    }
}

impl fmt::Display for DiskSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => write!(f, "path {}", path.display()),
            Self::Serial(serial) => write!(f, "serial {serial}"),
            Self::Model(model) => write!(f, "model {model}"),
            Self::Size(size) => write!(f, "size {}", size.text),
        }
    }
}

/// The size of a disk as its vendor gives it, such as `480 GB`, or as `lsblk` prints it, such as `447.1G`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct DiskSize {
    text: String,
    bytes: u64,
    /// Half of the last digit after a decimal point.
    rounding: u64,
    /// The size of a virtual disk whose description says GB for GiB.
    binary: u64,
}

impl DiskSize {
    /// Disks have up to 1 % more or less than their label says.
    pub fn matches(&self, bytes: u64) -> bool {
        self.bytes.abs_diff(bytes) <= self.rounding.max(self.bytes / 100) || bytes == self.binary
    }
}

impl TryFrom<String> for DiskSize {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a size such as \"480 GB\" or \"1.92 TB\"");
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(wrong)?;
        let (digits, unit) = text.split_at(end);
        let (unit, binary): (u64, u64) = match unit.trim() {
            "MB" => (1_000_000, 1 << 20),
            "GB" => (1_000_000_000, 1 << 30),
            "TB" => (1_000_000_000_000, 1 << 40),
            "MiB" | "M" => (1 << 20, 1 << 20),
            "GiB" | "G" => (1 << 30, 1 << 30),
            "TiB" | "T" => (1 << 40, 1 << 40),
            _ => return Err(wrong()),
        };
        let number = digits.parse::<f64>().map_err(|_| wrong())?;
        let size = |unit: u64| (number * unit as f64) as u64;
        let decimals = digits.split_once('.').map_or(0, |(_, decimals)| decimals.len());
        let rounding =
            if decimals == 0 { 0 } else { (unit as f64 * 0.5 / 10_f64.powi(decimals as i32)) as u64 };
        if size(unit) == 0 {
            return Err(wrong());
        }
        // Older machines do not know the units of `lsblk`.
        let suffix = if text.ends_with(['M', 'G', 'T']) { "iB" } else { "" };
        Ok(Self { bytes: size(unit), binary: size(binary), rounding, text: format!("{text}{suffix}") })
    }
}

impl From<DiskSize> for String {
    fn from(size: DiskSize) -> Self {
        size.text
    }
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
    /// The tokens of all nodes, including this one. Each token admits only its machine.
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

impl MachineConfig {
    /// The lowest schema that is safe: machines that know only lower ones would ignore necessary settings.
    #[must_use]
    pub fn oldest_schema(&self) -> u32 {
        let is_node = self.parts.kubernetes_ca().is_some();
        if is_node && !is_default(&self.cluster.kubernetes.vxlan_port) {
            return 4;
        }
        let has_extra = self.cluster.machines.iter().any(|machine| !machine.extra.is_empty());
        if has_extra || !self.network.is_plain() || !self.network.routes.is_empty() {
            return 3;
        }
        if is_node && !self.cluster.kubernetes.is_safe_to_ignore() { 2 } else { 1 }
    }

    /// Whether `other` has the same settings, except for the labels and taints of Nodes.
    #[must_use]
    pub fn differs_only_in_labels(&self, other: &Self) -> bool {
        let without_labels = |config: &Self| {
            let mut config = Self { header: self.header.clone(), ..config.clone() };
            for machine in &mut config.cluster.machines {
                machine.labels.clear();
                machine.taints.clear();
            }
            config
        };
        without_labels(self) == without_labels(other)
    }

    /// This machine's address in the network that carries `traffic`.
    pub fn address_for(&self, traffic: Traffic) -> Ipv4Addr {
        self.cluster
            .machine(&self.header.machine)
            .map_or(self.network.address, |own| own.address_for(traffic))
    }

    /// Parses a payload, after its signature has been verified. Unknown settings are refused; see [`crate::newer`].
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        check_schema(text)?;
        Ok(toml::from_str(text)?)
    }

    pub fn plain(&self) -> PlainConfig {
        let Self { install, header, network, system, cluster, .. } = self.clone();
        PlainConfig { install, header, network, system, cluster }
    }
}

/// Reads the schema number alone, because a newer payload may have unknown fields.
pub(crate) fn check_schema(text: &str) -> Result<(), ParseError> {
    #[derive(Deserialize)]
    struct Schema {
        schema: u32,
    }
    let Schema { schema } = toml::from_str(text)?;
    if schema > SCHEMA { Err(ParseError::SchemaTooNew { found: schema }) } else { Ok(()) }
}

impl PlainConfig {
    /// Parses a redacted config.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Ok(toml::from_str(text)?)
    }
}

impl Network {
    /// Whether the machine has one NIC without further settings.
    pub fn is_plain(&self) -> bool {
        is_default(&self.link) && self.extra.is_empty()
    }

    /// Why a machine with these settings can use `next` only after a reboot, or on trial.
    pub fn needs_reboot_for(&self, next: &Self) -> Option<&'static str> {
        if self.address != next.address {
            return Some("its own address changes");
        }
        if self.addressing != next.addressing {
            return Some("its subnet, gateway or way of addressing changes");
        }
        ((&self.link, &self.routes, &self.extra) != (&next.link, &next.routes, &next.extra))
            .then_some("its NICs, bonds, VLANs, routes or extra networks change")
    }
}

impl Machine {
    /// The machine's address in the network that carries `traffic`.
    pub fn address_for(&self, traffic: Traffic) -> Ipv4Addr {
        let mut extra = self.extra.iter().filter(|extra| extra.carries.contains(&traffic));
        let address = extra.find_map(|extra| match extra.address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        });
        address.unwrap_or(self.address)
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
        self.kubernetes.fast_failover.0
            && self.machines.iter().filter(|machine| machine.is_node()).count() > 1
    }

    pub fn machine(&self, name: &MachineName) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.name == *name)
    }

    pub fn with_part(&self, part: Part) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(move |machine| machine.parts.contains(&part))
    }

    /// The part of the machines that share the VIP.
    pub fn sharing_part(&self) -> Part {
        if self.with_part(Part::Lb).next().is_some() { Part::Lb } else { Part::ControlPlane }
    }

    /// The address of the Service `kubernetes`: the first one of the subnet.
    pub fn api_service_address(&self) -> Ipv4Addr {
        nth_address(self.service_subnet, 1)
    }

    /// The address of the cluster's DNS: the tenth one of the Service subnet.
    pub fn dns_service_address(&self) -> Ipv4Addr {
        nth_address(self.service_subnet, 10)
    }
}

fn nth_address(subnet: Ipv4Net, n: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(subnet.network()).saturating_add(n))
}

impl Endpoint {
    pub fn url(&self) -> String {
        format!("https://{}:{}", self.host, self.port)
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
    fn a_disk_is_selected_by_the_size_on_its_label() {
        #[derive(Deserialize)]
        struct Entry {
            disk: DiskSelector,
        }
        let parse = |size: &str| toml::from_str::<Entry>(&format!("disk = {{ size = {size:?} }}"));
        let DiskSelector::Size(size) = parse("480 GB").unwrap().disk else { panic!() };
        assert!(size.matches(480_103_981_056) && !size.matches(500_107_862_016));
        let DiskSelector::Size(size) = parse("1.92TB").unwrap().disk else { panic!() };
        assert!(size.matches(1_920_383_410_176));
        let DiskSelector::Size(size) = parse("10 GiB").unwrap().disk else { panic!() };
        assert!(size.matches(10 << 30));
        let DiskSelector::Size(size) = parse("8 GB").unwrap().disk else { panic!() };
        assert!(size.matches(8 << 30) && size.matches(8_000_000_000) && !size.matches((8 << 30) + 512));
        // What `lsblk` prints for disks of 500 GB and 2 TB.
        let DiskSelector::Size(size) = parse("465.8G").unwrap().disk else { panic!() };
        assert!(size.matches(500_107_862_016) && !size.matches(480_103_981_056));
        let DiskSelector::Size(size) = parse("1.8T").unwrap().disk else { panic!() };
        assert!(size.matches(2_000_398_934_016));
        assert_eq!(String::from(size), "1.8TiB");
        for wrong in ["480", "GB", "0 GB", "1.2.3 GB", "480 GX", "-1 GB", ""] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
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
