//! Settings of the machines' operating system: the table `[system]` of a cluster's description.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::civil::Date;
use serde::{Deserialize, Serialize};

use crate::disk_encryption::DiskEncryption;
use crate::is_default;
use crate::name::is_domain;
use crate::platform::Platform;
use crate::port::Ports;

/// A setting with its default value is not written, so that machines with an older version accept the config.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct System {
    /// Additional entries for the machines' `/etc/hosts`, for servers that are not in DNS.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(example = BTreeMap::from([("10.0.0.5", ["nas", "nas.example"])])))]
    pub hosts: BTreeMap<IpAddr, Vec<HostName>>,
    /// Kernel parameters. They override Slipway's defaults, and take effect without a reboot.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = BTreeMap::from([("vm.max_map_count", 1_048_576)])))]
    pub sysctls: BTreeMap<String, String>,
    /// Modules that machines load before pods start. Parameters are `kernel-arguments`, such as `zram.num_devices=2`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = ["nvme_tcp", "dm_thin_pool"]))]
    pub kernel_modules: Vec<String>,
    /// Additional kernel arguments. They are part of the signed image, so they take effect in images built with
    /// `slipway build --cluster`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = ["intel_iommu=on", "console=ttyS1,115200"]))]
    pub kernel_arguments: Vec<String>,
    /// [Extensions](extensions.md) by name, or by the path of your own file. This is built into the image, like
    /// `kernel-arguments`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = ["storage"]))]
    pub extensions: BTreeSet<String>,
    /// `"qemu"` (libvirt, Proxmox, OpenStack) or `"vmware"`. This is built into the image, like `kernel-arguments`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = ["qemu"]))]
    pub guest_agents: BTreeSet<GuestAgent>,
    /// The [cloud](clouds.md) that passes the machines' configs as user data. This is built into the image, like
    /// `kernel-arguments`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = &"aws"))]
    pub platform: Option<Platform>,
    /// Additional ports that nodes [open to all sources](ports.md), for example for pods with `hostNetwork` or for
    /// BGP.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>", example = ["443/tcp", "5000-5010/udp"]))]
    pub open_ports: Vec<Ports>,
    /// Upgrades and reboots [skip the firmware](upgrades.md#fast-reboots-with-kexec). Root on a machine can then bypass Secure Boot.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = true))]
    pub kexec: bool,
    /// [Encrypts the machines' disks](encryption.md). They unlock by `tpm`, by `tang` servers, or by `slipway unlock`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<BTreeMap<String, schemars::Schema>>", example = BTreeMap::from([("tpm", true)])))]
    pub disk_encryption: Option<DiskEncryption>,
    /// The last day, in UTC, on which administrators may run [`slipway debug`](troubleshooting.md#run-a-debug-container).
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>", example = &"2027-01-31"))]
    pub debug_until: Option<Date>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum GuestAgent {
    Qemu,
    Vmware,
}

impl GuestAgent {
    /// The name of its extension.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Qemu => "qemu-guest-agent",
            Self::Vmware => "open-vm-tools",
        }
    }

    #[must_use]
    pub fn program(self) -> &'static str {
        match self {
            Self::Qemu => "/usr/sbin/qemu-ga",
            Self::Vmware => "/usr/bin/vmtoolsd",
        }
    }
}

impl System {
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// With the guest agents.
    pub fn all_extensions(&self) -> impl Iterator<Item = &str> {
        self.extensions
            .iter()
            .map(String::as_str)
            .chain(self.guest_agents.iter().map(|agent| -> &str { agent.name() }))
    }

    /// The optional components that an image needs for these settings.
    #[must_use]
    pub fn components(&self) -> BTreeSet<String> {
        self.all_extensions().map(str::to_owned).chain(self.platform.map(Platform::component)).collect()
    }
}

/// A name in `/etc/hosts`, in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct HostName(String);

impl HostName {
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for HostName {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let name = text.to_ascii_lowercase();
        if is_domain(&name) { Ok(Self(name)) } else { Err(format!("{text:?} is not a host name")) }
    }
}

impl From<HostName> for String {
    fn from(name: HostName) -> Self {
        name.0
    }
}
