//! The description of a lab, kept as `lab.json` in its directory.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Network;
use crate::error::{Error, Result};
use crate::machine::{Accelerator, Boot, Firmware, MachineSpec, QemuProgram};

/// A lab's name. It becomes a directory below the directory of labs, so it cannot be a path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LabName(String);

impl LabName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for LabName {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if is_name(text) {
            Ok(LabName(text.to_owned()))
        } else {
            Err(Error::Other(format!("{text:?} is not a lab name: use up to 40 of a-z, 0-9 and -")))
        }
    }
}

impl TryFrom<String> for LabName {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<LabName> for String {
    fn from(name: LabName) -> Self {
        name.0
    }
}

impl fmt::Display for LabName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum DriverSpec {
    Uml {},
    Qemu { program: QemuProgram, accelerator: Accelerator },
}

impl DriverSpec {
    pub fn name(&self) -> &'static str {
        match self {
            DriverSpec::Uml {} => "uml",
            DriverSpec::Qemu { accelerator: Accelerator::Kvm, .. } => "qemu (kvm)",
            DriverSpec::Qemu { accelerator: Accelerator::Tcg, .. } => "qemu (tcg)",
        }
    }
}

/// A load balancer on a port of the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct BalancerSpec {
    pub port: u16,
    pub targets: Vec<SocketAddr>,
}

/// A port of the host's loopback that is forwarded into the lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ForwardSpec {
    pub name: String,
    pub target: SocketAddr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LabSpec {
    pub name: LabName,
    pub driver: DriverSpec,
    /// Machines that run under User-mode Linux in place of `driver`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub under_uml: Vec<String>,
    /// The machines are added to its hosts when the lab starts.
    pub network: Network,
    pub machines: Vec<MachineSpec>,
    /// Machines that a client can add later. It then lists them in `machines`, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spares: Vec<MachineSpec>,
    #[serde(default)]
    pub forwards: Vec<ForwardSpec>,
    /// Whether to record all frames in `network.pcap`.
    #[serde(default)]
    pub capture: bool,
    /// The platform that [`crate::metadata`] imitates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancer: Option<BalancerSpec>,
    /// A tap interface of the host that is on the lab's network, too. DHCP is left to servers behind it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tap: Option<String>,
    /// The end of the console line that a guest prints last before it restarts.
    #[serde(default)]
    pub restart_line: Option<String>,
}

impl LabSpec {
    pub fn with_spares(&self) -> impl Iterator<Item = &MachineSpec> {
        self.machines.iter().chain(self.spares.iter().filter(|spare| !self.machines.contains(spare)))
    }

    /// Conflicts between machines, and relative paths.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (index, machine) in self.with_spares().enumerate() {
            let name = &machine.name;
            if !is_name(name) {
                problems.push(format!("machine name {name:?} is not made of a-z, 0-9 and -"));
            }
            let earlier = self.with_spares().take(index);
            for other in earlier {
                if other.name == *name {
                    problems.push(format!("there are two machines named {name}"));
                }
                if other.mac == machine.mac || other.address == machine.address {
                    problems.push(format!("{name} and {} share a NIC or an address", other.name));
                }
            }
            let files = match &machine.boot {
                Boot::Kernel { kernel, initramfs, .. } => vec![kernel, initramfs],
                Boot::Disk { kernel, .. } => vec![kernel],
                Boot::Firmware { firmware: Firmware::Uefi { code, variables, .. }, .. } => {
                    vec![code, variables]
                }
                Boot::Firmware { firmware: Firmware::Bios {}, .. } => vec![],
            };
            for path in files {
                if !path.is_absolute() {
                    problems.push(format!("{name}: {} is not an absolute path", path.display()));
                }
            }
        }
        problems
    }
}

/// Names become directories and parts of socket paths, which are short.
fn is_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !text.is_empty() && text.len() <= 40 && text.bytes().all(allowed) && !text.starts_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_not_a_lab_name() {
        for name in ["", ".", "..", "a/b", "/tmp", "~", "-x", "Ä", &"x".repeat(41)] {
            assert!(name.parse::<LabName>().is_err(), "{name}");
        }
        assert_eq!("cp-1".parse::<LabName>().unwrap().as_str(), "cp-1");
    }
}
