//! Settings of Kubernetes: the table `[kubernetes]` of a cluster's description.

use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::families::{Family, Ip as _};
use crate::is_default;
use crate::oidc::Oidc;

/// A setting with its default value is not written, so that machines with an older version accept the config.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Kubernetes {
    /// The Pod Security level for namespaces that do not set their own.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if, example = &"privileged"))]
    pub pod_security: PodSecurity,
    /// The oldest TLS version that the API server, controller manager, scheduler and kubelets accept.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if, example = &"1.2"))]
    pub tls_min_version: TlsVersion,
    /// Sysctls that pods may set in addition to the safe ones. A trailing `*` is a wildcard.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = ["net.ipv4.tcp_*", "kernel.msg*"]))]
    pub allowed_sysctls: Vec<SysctlPattern>,
    /// Lets pods read the metrics of the controller manager, scheduler, kube-proxy and etcd.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = true))]
    pub expose_metrics: bool,
    /// The network plugin (CNI). With `"none"`, machines run neither flannel nor network policies, and Nodes become
    /// Ready once you install [another network plugin](workloads.md#other-network-plugins). It cannot be changed
    /// later.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if, example = &"none"))]
    pub network_plugin: NetworkPlugin,
    /// The UDP port of flannel's VXLAN, from 1024 to 29999. VMware NSX drops the usual one. While a change rolls out, pods
    /// on nodes with different ports cannot reach each other.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if, example = 4790))]
    pub vxlan_port: VxlanPort,
    /// `false` leaves out kube-proxy, for network plugins that replace it. A change needs a reboot of all nodes.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if, example = false))]
    pub kube_proxy: Included,
    /// Shortens the timeouts of Kubernetes and MetalLB for lost nodes. Read [the risks](failover.md#shorter-timeouts) first.
    // `false` is written, because machines of 0.3.0 take a missing key for `true`.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = true))]
    pub fast_failover: Option<bool>,
    /// New Nodes get no pods until your [cloud's controller manager](clouds.md#cloud-controller-managers-and-csi-drivers) has seen them.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if, example = true))]
    pub cloud_controller: bool,
    /// Login with the tokens of an OpenID Connect server: see [settings.md](settings.md#oidc-authentication).
    #[serde(skip_serializing_if = "is_default")]
    pub oidc: Option<Oidc>,
}

impl Kubernetes {
    #[must_use]
    pub fn is_default(&self) -> bool {
        is_default(self)
    }
}

/// What connects pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NetworkPlugin {
    #[default]
    Flannel,
    None,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "u16", into = "u16")]
pub struct VxlanPort(u16);

impl Default for VxlanPort {
    /// That of Linux.
    fn default() -> Self {
        Self(8472)
    }
}

impl TryFrom<u16> for VxlanPort {
    type Error = String;
    /// Higher ports are for NodePorts and for outgoing connections.
    fn try_from(port: u16) -> Result<Self, String> {
        match port {
            1024..30_000 => Ok(Self(port)),
            _ => Err(format!("{port} is not a port from 1024 to 29999")),
        }
    }
}

impl From<VxlanPort> for u16 {
    fn from(port: VxlanPort) -> Self {
        port.0
    }
}

/// Whether machines have a part that is on by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Included(pub bool);

impl Default for Included {
    fn default() -> Self {
        Self(true)
    }
}

/// A level of Kubernetes' Pod Security Standards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum PodSecurity {
    Privileged,
    #[default]
    Baseline,
    Restricted,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum TlsVersion {
    #[serde(rename = "1.2")]
    V12,
    #[default]
    #[serde(rename = "1.3")]
    V13,
}

/// The name of a sysctl that each pod has for itself, or the beginning of such names and `*`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct SysctlPattern(String);

impl SysctlPattern {
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for SysctlPattern {
    type Error = String;
    /// Has the rules of the kubelet, which does not start with a wrong pattern.
    fn try_from(text: String) -> Result<Self, String> {
        const IPC: [&str; 11] = [
            "kernel.msg*",
            "kernel.msgmax",
            "kernel.msgmnb",
            "kernel.msgmni",
            "kernel.sem",
            "kernel.sem*",
            "kernel.shm*",
            "kernel.shm_rmid_forced",
            "kernel.shmall",
            "kernel.shmmax",
            "kernel.shmmni",
        ];
        let name = text.strip_suffix('*').unwrap_or(&text);
        let is_segment = |segment: &str| {
            let is_end = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
            is_end(segment.chars().next())
                && is_end(segment.chars().next_back())
                && segment.chars().all(|c| is_end(Some(c)) || c == '-' || c == '_')
        };
        // `net.ipv4.*` and `net.ipv4.tcp_*` are both allowed.
        let (parents, last) = name.rsplit_once('.').unwrap_or(("", name));
        let is_last = |last: &str| match text.ends_with('*') {
            true => last.is_empty() || is_segment(last.trim_end_matches(['-', '_'])),
            false => is_segment(last),
        };
        let is_own = name.starts_with("net.") || name.starts_with("fs.mqueue.");
        if IPC.contains(&text.as_str()) || is_own && parents.split('.').all(is_segment) && is_last(last) {
            return Ok(Self(text));
        }
        Err(format!(
            "{text:?} is not a sysctl that a pod has for itself, such as \"net.ipv4.tcp_rmem\", \"net.ipv4.*\" or \"kernel.shm*\""
        ))
    }
}

impl From<SysctlPattern> for String {
    fn from(pattern: SysctlPattern) -> Self {
        pattern.0
    }
}

impl fmt::Display for SysctlPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The prefix length of each node's part of the pod subnet: for IPv4 `chosen`, or else 256 addresses, or fewer in a
/// small subnet.
#[must_use]
pub fn node_pod_prefix(pods: IpNet, chosen: Option<u8>) -> u8 {
    match (pods.family(), chosen, pods.prefix_len()) {
        (Family::V6, ..) => 64,
        (_, Some(chosen), _) => chosen,
        (.., ..=22) => 24,
        (.., small) => small.saturating_add(2).min(28),
    }
}

/// The addresses of a node for pods, without those of the network, the bridge and broadcasts.
#[must_use]
pub fn pod_addresses(pods: IpNet, chosen: Option<u8>) -> u32 {
    let bits = pods.max_prefix_len().saturating_sub(node_pod_prefix(pods, chosen));
    2_u32.saturating_pow(bits.into()).saturating_sub(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_not_written() {
        let text = "pod-security = \"baseline\"\ntls-min-version = \"1.3\"\nallowed-sysctls = []\nexpose-metrics = false\n\
                    network-plugin = \"flannel\"\nvxlan-port = 8472\nkube-proxy = true";
        let settings: Kubernetes = toml::from_str(text).unwrap();
        assert!(settings.is_default());
        assert_eq!(toml::to_string(&settings).unwrap(), "");
        let text = "tls-min-version = \"1.2\"\nallowed-sysctls = [\"net.ipv4.*\"]\nexpose-metrics = true\n\
                    network-plugin = \"none\"\nkube-proxy = false\n";
        assert_eq!(toml::to_string(&toml::from_str::<Kubernetes>(text).unwrap()).unwrap(), text);
    }

    #[test]
    fn only_sysctls_of_a_pod_itself_can_be_allowed() {
        let parse = |text: &str| SysctlPattern::try_from(text.to_owned());
        for good in
            ["net.core.somaxconn", "net.*", "net.ipv4.tcp_*", "fs.mqueue.*", "kernel.sem", "kernel.shm*"]
        {
            assert!(parse(good).is_ok(), "{good}");
        }
        for wrong in
            ["", "*", "net", "net*", "vm.swappiness", "kernel.*", "net.ipv4.*.x", "net..x", "net.A", "net.x "]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_port_of_vxlan_is_none_that_others_need() {
        let accepted = [0, 68, 4790, 30_000, 40_000].map(|port| VxlanPort::try_from(port).is_ok());
        assert_eq!(accepted, [false, false, true, false, false]);
    }
}
