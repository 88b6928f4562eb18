//! Where a cluster runs. This alone decides which addresses commands may connect to.
//!
//! A lab often has the description of a real cluster. Commands for the lab never connect to the real machines.

use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Site {
    /// Machines have the addresses of the cluster's description.
    Real,
    Lab {
        name: String,
        /// None while the lab is stopped.
        ports: Option<LabPorts>,
    },
}

/// The ports of this host that lead into a lab.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabPorts {
    /// The node API of each machine in the lab.
    pub machines: BTreeMap<String, SocketAddr>,
    pub kubernetes: Option<SocketAddr>,
    /// By the address in the lab. These come first, because a machine may have moved since the lab's start.
    pub addresses: BTreeMap<SocketAddr, SocketAddr>,
}

/// Why a command has no machine to connect to.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OutsideLab {
    #[error("not in lab {lab}")]
    Machine { lab: String },
    #[error("lab {lab} has no Kubernetes API")]
    Kubernetes { lab: String },
    #[error("lab {lab} is stopped")]
    Stopped { lab: String },
}

impl Site {
    /// The address of a machine's node API. `own` is the one in the cluster's description.
    pub fn node_api(&self, machine: &str, own: SocketAddr) -> Result<SocketAddr, OutsideLab> {
        let Some((lab, ports)) = self.lab()? else { return Ok(own) };
        let first = ports.machines.get(machine);
        first
            .map(|first| *ports.addresses.get(&own).unwrap_or(first))
            .ok_or_else(|| OutsideLab::Machine { lab: lab.to_owned() })
    }

    /// The same for a member of a pool. A lab does not know its name.
    pub fn member_api(&self, own: SocketAddr) -> Result<SocketAddr, OutsideLab> {
        let Some((lab, ports)) = self.lab()? else { return Ok(own) };
        ports.addresses.get(&own).copied().ok_or_else(|| OutsideLab::Machine { lab: lab.to_owned() })
    }

    /// `HOST:PORT` of the Kubernetes API. `own` is the one in the kubeconfig.
    pub fn kubernetes(&self, own: String) -> Result<String, OutsideLab> {
        let Some((lab, ports)) = self.lab()? else { return Ok(own) };
        let port = ports.kubernetes.ok_or_else(|| OutsideLab::Kubernetes { lab: lab.to_owned() })?;
        Ok(own.parse().ok().and_then(|own| ports.addresses.get(&own)).unwrap_or(&port).to_string())
    }

    fn lab(&self) -> Result<Option<(&str, &LabPorts)>, OutsideLab> {
        match self {
            Self::Real => Ok(None),
            Self::Lab { name, ports: Some(ports) } => Ok(Some((name, ports))),
            Self::Lab { name, ports: None } => Err(OutsideLab::Stopped { lab: name.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_for_a_lab_get_only_ports_of_this_host() {
        let own: SocketAddr = "10.77.0.13:7443".parse().unwrap();
        let api = || "10.77.0.10:6443".to_owned();
        assert_eq!((Site::Real.node_api("w1", own), Site::Real.kubernetes(api())), (Ok(own), Ok(api())));

        let forward: SocketAddr = "127.0.0.1:4000".parse().unwrap();
        let mut ports = LabPorts { machines: [("lb1".to_owned(), forward)].into(), ..LabPorts::default() };
        let lab = |ports| Site::Lab { name: "demo".to_owned(), ports };
        let partial = lab(Some(ports.clone()));
        assert_eq!(partial.node_api("lb1", own), Ok(forward));
        assert_eq!(partial.node_api("w1", own).unwrap_err().to_string(), "not in lab demo");
        assert!(partial.kubernetes(api()).is_err());
        ports.kubernetes = Some(forward);
        assert_eq!(lab(Some(ports)).kubernetes(api()), Ok(forward.to_string()));

        let stopped = lab(None);
        assert!(stopped.node_api("lb1", own).unwrap_err().to_string().contains("is stopped"));
        assert!(stopped.kubernetes(api()).is_err());
    }
}
