//! The file format of a cluster's description. The comments and examples of its keys are the text of docs/reference/cluster.md.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::{IpNet, Ipv4Net};
use machine_config::etcd_quota::EtcdQuota;
use machine_config::families::Dual;
use machine_config::kubernetes::Kubernetes;
use machine_config::link::{Bond, NicSelector, Route, Traffic};
use machine_config::mac::Mac;
use machine_config::machine::{DiskSelector, Log, snapshot_every};
use machine_config::node_label::Taint;
use machine_config::proxy::Proxy;
use machine_config::registry::Registries;
use machine_config::snapshot_store::SnapshotStore;
use machine_config::system::System;
use machine_config::time_server::TimeServer;
use machine_config::volumes::Volumes;
use machine_config::{Arch, ClusterName, MachineName, Part, RoleName, Span};
use schemars::JsonSchema;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use super::files::Files;
use super::pools::PlannedPool;
use super::programs::{Config, Flags};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Description {
    /// The cluster's name: 1 to 63 of a-z, 0-9 and `-`. It cannot change.
    #[schemars(example = &"prod")]
    pub(super) name: ClusterName,
    /// The minor version of Kubernetes in all images that are built for this cluster. After changing it, run
    /// `slipway upgrade --all --build`: see [upgrades.md](upgrades.md). Default: the version that the Nodes run for
    /// `slipway upgrade --build`, and Slipway's default version for other builds.
    #[schemars(with = "Option<String>", example = &"1.37")]
    pub(super) kubernetes_version: Option<super::KubernetesVersion>,
    /// Where clients reach the Kubernetes API. Default: the only load balancer, or else the only control plane. Clusters
    /// with several of them need `virtual-address`, or a load balancer of your own. `endpoint = "api.example"` is short for `host`.
    pub(super) endpoint: Option<WrittenEndpoint>,
    /// The networks of machines, pods and Services must not overlap. [network.md](network.md) explains bonds, VLANs and
    /// several networks. For [dual stack](ipv6.md), an address or subnet is a list: IPv4, then IPv6.
    pub(super) network: Network,
    /// One section for each machine. Its name, role and address cannot change: remove the machine, and add it again.
    #[serde(rename = "machine", default)]
    #[schemars(!default)]
    pub(super) machines: Vec<PlannedMachine>,
    /// Any number of equal workers with one config, and addresses from DHCP. [pools.md](pools.md) explains them.
    #[serde(rename = "pool", default)]
    #[schemars(!default)]
    pub(super) pools: Vec<PlannedPool>,
    /// Settings of the machines' operating system. [settings.md](settings.md#kernel) explains them.
    #[serde(default)]
    pub(super) system: System,
    /// [workloads.md](workloads.md) explains Pod Security and sysctls.
    #[serde(default)]
    pub(super) kubernetes: Kubernetes,
    /// More flags of programs, without dashes. [settings.md](settings.md#flags-and-config-fields) explains them.
    #[serde(default)]
    pub(super) flags: Flags,
    /// Fields for the config files of programs.
    #[serde(default)]
    pub(super) config: Config,
    /// Files in the directory of this file. [settings.md](settings.md#files) explains them.
    #[serde(default)]
    pub(super) files: Files,
    /// An HTTP proxy for registries, the OIDC provider and the snapshot store.
    pub(super) proxy: Option<Proxy>,
    /// Software in the cluster: `true`, or a table with settings.
    #[serde(default)]
    #[schemars(skip)]
    pub(super) addons: BTreeMap<String, AddonChoice>,
    /// Files with your own Kubernetes objects, as for `kubectl apply`, in the directory of this file.
    /// [workloads.md](workloads.md#your-own-objects) explains them.
    #[serde(default)]
    #[schemars(example = ["my.yaml"])]
    pub(super) manifests: Vec<PathBuf>,
    /// [etcd.md](etcd.md) explains the quota and snapshots.
    #[serde(default)]
    pub(super) etcd: Etcd,
    /// One section for each container registry with a mirror, a private CA or credentials. Public registries need none.
    #[serde(default, rename = "registry")]
    pub(super) registries: Registries,
    /// Sends the logs of all machines to a syslog server.
    pub(super) log: Option<Log>,
    /// `slipway cluster renew` replaces what expires.
    #[serde(default)]
    pub(super) lifetimes: Lifetimes,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected `true`, `false` or a table with settings")]
pub(super) enum AddonChoice {
    Switch(bool),
    Settings(toml::Table),
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct WrittenEndpoint {
    /// A DNS name or address, also as a URL or with a port. Default: `virtual-address`.
    #[schemars(example = &"api.prod.example")]
    pub(super) host: Option<String>,
    /// Default: 6443, the only port of the cluster's own machines.
    #[schemars(example = 6443)]
    pub(super) port: Option<u16>,
    /// A free address in the machines' network. One of the machines with the role `lb` has it at any time, or one of the
    /// control planes if there are none.
    #[schemars(with = "Option<String>", example = &"10.77.0.100")]
    pub(super) virtual_address: Option<Dual<IpAddr>>,
}

#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Network {
    /// The network of the machines, with its prefix length.
    #[serde(deserialize_with = "subnet")]
    #[schemars(with = "String", example = &"10.77.0.0/24")]
    pub machines: Dual<IpNet>,
    /// Subnets that only workers use. [Their configs stay small](pools.md#many-listed-workers), and nodes accept packets from all
    /// these addresses.
    #[serde(default)]
    #[schemars(with = "Vec<String>", example = ["10.77.0.32/27"])]
    pub workers: Vec<IpNet>,
    /// The router. Without one, machines reach only their own network. For IPv6, they then follow router advertisements.
    #[schemars(with = "Option<String>", example = &"10.77.0.1")]
    pub gateway: Option<Dual<IpAddr>>,
    /// DNS servers, at most 3. Default: those of the DHCP lease, if a machine has one.
    #[serde(default)]
    #[schemars(example = ["10.77.0.1"])]
    pub resolvers: Vec<IpAddr>,
    /// Addresses or DNS names of SNTP servers. Default: those of the DHCP lease, or else `time.cloudflare.com`.
    #[serde(default)]
    #[schemars(example = ["10.77.0.1", "ntp.example"])]
    pub time_servers: Vec<TimeServer>,
    /// The subnet of pods. It can only [grow](ipv6.md#larger-subnets), or gain IPv6.
    #[serde(default = "pods", deserialize_with = "subnet")]
    #[schemars(with = "String", example = &"10.244.0.0/16")]
    pub pods: Dual<IpNet>,
    /// The prefix length of each node's IPv4 subnet for pods. Default: 24, or more if `pods` is smaller than a /22. It cannot change.
    #[schemars(example = 25)]
    pub node_prefix: Option<u8>,
    /// The subnet of Services: a /24 or larger. It can only gain IPv6.
    #[serde(default = "services", deserialize_with = "subnet")]
    #[schemars(with = "String", example = &"10.96.0.0/16")]
    pub services: Dual<IpNet>,
    /// More subnets for Services, when `services` is full. They cannot be removed.
    #[serde(default)]
    #[schemars(with = "Vec<String>", example = ["10.97.0.0/16"])]
    pub more_services: Vec<IpNet>,
    /// The DNS zone of Services and pods. It cannot change.
    #[serde(default = "domain")]
    #[schemars(example = &"cluster.local")]
    pub domain: String,
    /// The NICs for this network: MAC addresses, PCI addresses or drivers. Default: all that no other network uses.
    #[serde(default)]
    #[schemars(example = ["ixgbe"])]
    pub cards: Vec<NicSelector>,
    /// Joins the NICs, so that a cable may fail. `"802.3ad"` needs LACP on the switch.
    #[serde(default)]
    #[schemars(example = &"active-backup")]
    pub bond: Bond,
    /// The tag of the network's frames: 1 to 4094, or 0 for none.
    #[serde(default)]
    #[schemars(example = 10)]
    pub vlan: u16,
    /// The largest packet. Default: that of the DHCP lease, or else 1500.
    #[schemars(example = 9000)]
    pub mtu: Option<u32>,
    /// Routes besides that to the gateway. A machine gets those with `via` in its subnet, and those without `via`.
    #[serde(default)]
    #[schemars(with = "Vec<String>", example = [BTreeMap::from([("to", "10.5.0.0/16"), ("via", "10.77.0.2")])])]
    pub routes: Vec<Route>,
    /// More subnets of machines, such as one for each rack. A machine belongs to the subnet that contains its address.
    #[serde(default, rename = "subnet")]
    pub subnets: Vec<Subnet>,
    /// More networks, such as one for storage. A machine joins those that its `addresses` name.
    #[serde(default)]
    pub extra: Vec<Extra>,
}

#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Subnet {
    /// The subnet, with its prefix length.
    #[schemars(with = "String", example = &"10.77.1.0/24")]
    pub machines: Dual<IpNet>,
    /// The router to the other subnets.
    #[schemars(with = "String", example = &"10.77.1.1")]
    pub gateway: Dual<IpAddr>,
    /// Default: that of `[network]`.
    #[schemars(example = 11)]
    pub vlan: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Extra {
    /// 1 to 10 of a-z, 0-9 and `-`.
    #[schemars(example = &"storage")]
    pub name: String,
    /// The subnet, with its prefix length.
    #[schemars(with = "String", example = &"10.78.0.0/24")]
    pub subnet: Dual<IpNet>,
    /// Traffic that uses this network instead of the machines': `"pods"`, `"etcd"`, `"node-api"`. The addresses for the
    /// last two cannot change.
    #[serde(default)]
    #[schemars(example = ["pods", "etcd"])]
    pub carries: BTreeSet<Traffic>,
    /// As in `[network]`. Default: the NIC or bond of the machines' network, which needs a `vlan`.
    #[serde(default)]
    #[schemars(example = ["0000:3b:00.0", "0000:3b:00.1"])]
    pub cards: Vec<NicSelector>,
    /// Joins the network's own NICs.
    #[serde(default)]
    #[schemars(example = &"802.3ad")]
    pub bond: Bond,
    /// As in `[network]`.
    #[serde(default)]
    #[schemars(example = 20)]
    pub vlan: u16,
    /// The largest packet. Default: 1500.
    #[schemars(example = 9000)]
    pub mtu: Option<u32>,
    /// Other subnets that machines reach through this network.
    #[serde(default)]
    #[schemars(with = "Vec<String>", example = [BTreeMap::from([("to", "10.79.0.0/16"), ("via", "10.78.0.1")])])]
    pub routes: Vec<Route>,
}

#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct PlannedMachine {
    /// Host name, and name of the Node: 1 to 63 of a-z, 0-9 and `-`.
    #[schemars(example = &"w1")]
    pub name: MachineName,
    /// The image that the machine runs: `lb`, `etcd`, `control-plane`, `worker`, `stacked` (control plane and etcd),
    /// `single` (all but the load balancer), or a role of your own.
    #[schemars(example = &"worker")]
    pub role: RoleName,
    /// Looked up by role in the profiles.
    #[serde(skip)]
    pub parts: BTreeSet<Part>,
    /// An address in the machines' network, without prefix length.
    #[schemars(with = "String", example = &"10.77.0.41")]
    pub address: Dual<IpAddr>,
    /// `dhcp` if a DHCP server assigns the IPv4 `address`.
    #[serde(default)]
    #[schemars(example = &"dhcp")]
    pub addressing: PlannedAddressing,
    /// MAC address of the NIC to use, or of the first NIC of a bond. No machine without this NIC accepts the config. Default: see
    /// [network.md](network.md).
    #[schemars(with = "Option<String>", example = &"52:54:00:12:34:56")]
    pub mac: Option<Mac>,
    /// Addresses in the networks of `[[network.extra]]`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, String>", example = BTreeMap::from([("storage", "10.78.0.41")]))]
    pub addresses: BTreeMap<String, Dual<IpAddr>>,
    /// NICs by network, where they differ from the network's `cards`. A list alone is short for `machines`.
    #[serde(default)]
    #[schemars(example = BTreeMap::from([("machines", ["52:54:00:12:34:56"]), ("storage", ["mlx5_core"])]))]
    pub cards: BTreeMap<String, Vec<NicSelector>>,
    /// Replaces the `bond` of `[network]`, for a machine with other cables.
    #[schemars(with = "Option<String>", example = &"none")]
    pub bond: Option<Bond>,
    /// Replaces the `vlan` of the machine's subnet, for example if a hypervisor adds the tag.
    #[schemars(example = 0)]
    pub vlan: Option<u16>,
    /// UUID from the firmware, by which `slipway serve` recognises the machine.
    #[schemars(with = "Option<String>", example = &"4c4c4544-0042-3010-8051-b4c04f4d4d32")]
    pub uuid: Option<Uuid>,
    /// `x86-64` or `arm64`. It selects the images that commands build, serve and boot.
    #[serde(default)]
    #[schemars(with = "String", example = &"x86-64")]
    pub arch: Arch,
    /// Serial number from the firmware, by which `slipway serve` recognises the machine.
    #[schemars(example = &"5XQ2WD3")]
    pub serial_number: Option<String>,
    /// The disk for the machine's data. Default: the only blank one. `disk = "/dev/sda"` is short for `path`.
    pub disk: Option<DiskSelector>,
    /// Copies the system to the disk when the machine boots from an ISO image or the network.
    #[serde(default)]
    #[schemars(example = true)]
    pub install: bool,
    /// Clears the disk before the first installation if it has other data. Needs `disk` with `serial`, or with a path in
    /// `/dev/disk/by-id`.
    #[serde(default)]
    #[schemars(example = true)]
    pub wipe: bool,
    /// A second disk that [mirrors](mirror.md) `disk`, selected in the same way.
    #[schemars(with = "Option<BTreeMap<String, String>>", example = serde_json::json!({ "serial": "S4EWNX2P" }))]
    pub mirror: Option<DiskSelector>,
    /// [Disks of their own](disks.md#more-disks) for `etcd`, `containerd` and `local` volumes, each selected like `disk`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "containerd": { "serial": "S4EWNX1K" } }))]
    pub volumes: Volumes,
    /// The Node's label `topology.kubernetes.io/zone`, by which Kubernetes spreads pods.
    #[schemars(example = &"rack-a")]
    pub zone: Option<String>,
    /// Labels of the Node.
    #[serde(default)]
    #[schemars(example = BTreeMap::from([("disk", "ssd")]))]
    pub labels: BTreeMap<String, String>,
    /// Taints of the Node, as for `kubectl taint`.
    #[serde(default)]
    #[schemars(example = ["gpu=yes:NoSchedule"])]
    pub taints: BTreeSet<Taint>,
    /// Rehearsed failures of older descriptions. `slipway lab fault` has replaced them.
    #[serde(rename = "drill")]
    #[schemars(skip)]
    pub(super) _drills: Option<IgnoredAny>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PlannedAddressing {
    #[default]
    Static,
    Dhcp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Lifetimes {
    /// Days in which a machine can accept its config for the first time. It keeps an accepted one.
    #[schemars(example = 30)]
    pub config_days: u32,
    /// Lifetime of the cluster's CAs.
    #[schemars(example = 7300)]
    pub authority_days: u32,
    /// Lifetime of the administrator's credentials.
    #[schemars(example = 30)]
    pub admin_days: u32,
    /// Of older descriptions. Tokens no longer expire.
    #[serde(rename = "bootstrap-token-hours")]
    #[schemars(skip)]
    _bootstrap_token_hours: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Etcd {
    /// Interval of the snapshots on the members' disks: at least `10m`. Each member keeps the last four.
    #[schemars(with = "String", example = &"1h")]
    pub snapshot_every: Span,
    /// An S3-compatible store, to which the leader copies its snapshots.
    pub snapshot_store: Option<SnapshotStore>,
    /// The size of the database at which etcd refuses writes: 64 MiB to 8 GiB, with a snapshot store at most 4 GiB.
    /// Default: 2 GiB.
    #[schemars(example = &"4 GiB")]
    pub quota: Option<EtcdQuota>,
}

impl Default for Lifetimes {
    fn default() -> Self {
        Self { config_days: 365, authority_days: 3650, admin_days: 90, _bootstrap_token_hours: None }
    }
}

impl Default for Etcd {
    fn default() -> Self {
        Self { snapshot_every: snapshot_every(), snapshot_store: None, quota: None }
    }
}

fn pods() -> Dual<IpNet> {
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(10, 244, 0, 0), 16)).into()
}

fn services() -> Dual<IpNet> {
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 16)).into()
}

fn domain() -> String {
    "cluster.local".to_owned()
}

/// Also accepts the address of a host and its prefix length.
fn subnet<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Dual<IpNet>, D::Error> {
    Dual::deserialize(deserializer).map(Dual::trunc)
}

impl Network {
    pub fn time_server_addresses(&self) -> Vec<IpAddr> {
        let address = |server: &TimeServer| match server {
            TimeServer::Address(address) => Some(*address),
            TimeServer::Name(_) => None,
        };
        self.time_servers.iter().filter_map(address).collect()
    }

    pub fn time_server_names(&self) -> Vec<String> {
        let name = |server: &TimeServer| match server {
            TimeServer::Address(_) => None,
            TimeServer::Name(name) => Some(name.clone()),
        };
        self.time_servers.iter().filter_map(name).collect()
    }
}

impl PlannedMachine {
    /// Whether the machine runs a kubelet.
    pub fn is_node(&self) -> bool {
        self.parts.iter().any(|part| part.is_node())
    }
}
