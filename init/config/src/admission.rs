//! Decides whether a machine may use a config, after its signature has been verified.
//!
//! Machines and `slipway config verify` call the same function, so they refuse the same configs.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::machine::{Header, MachineConfig};
use crate::name::{ClusterId, ClusterName, MachineName, RoleName};

/// The clock of the computer that signed the config may be fast.
pub const SIGNER_TOLERANCE: SignedDuration = SignedDuration::from_hours(24);

/// The facts about a machine that a config must match.
#[derive(Debug, Clone)]
pub struct MachineContext {
    /// The role of the machine's image.
    pub role: RoleName,
    /// MAC addresses of all NICs, in lower case.
    pub macs: Vec<String>,
    /// Taken from the config that the machine accepted last.
    pub bound_to: Option<Binding>,
    pub now: Timestamp,
    /// Whether NTP has set the clock since boot.
    pub clock_is_synchronised: bool,
}

/// The identity that a machine took from its first config, and the serial of its newest one.
///
/// Machines store it, and read it again after they have returned from a newer version: fields may be added, and unknown ones
/// are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Binding {
    pub cluster: ClusterName,
    pub cluster_id: ClusterId,
    pub machine: MachineName,
    pub serial: u64,
}

impl Binding {
    pub fn of(header: &Header) -> Self {
        Self {
            cluster: header.cluster.clone(),
            cluster_id: header.cluster_id.clone(),
            machine: header.signed_for().clone(),
            serial: header.serial,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the config is for role {offered}, this image is {own}")]
    OtherRole { offered: RoleName, own: RoleName },
    #[error("the config is for cluster {offered}, this machine belongs to {own}")]
    OtherCluster { offered: ClusterName, own: ClusterName },
    #[error(
        "the config is for a new cluster {cluster} (id {offered}), \
         this machine belongs to the earlier one of that name (id {own})"
    )]
    RecreatedCluster { cluster: ClusterName, offered: ClusterId, own: ClusterId },
    #[error("the config is for machine {offered}, this machine is {own}")]
    OtherMachine { offered: MachineName, own: MachineName },
    #[error("the config is for the machine with MAC address {offered}, this one has {own}")]
    OtherHardware { offered: String, own: String },
    #[error("serial {offered} is lower than the stored {stored}")]
    Superseded { offered: u64, stored: u64 },
    #[error("not valid before {issued}, and this machine's clock says {now}")]
    NotYetValid { issued: Timestamp, now: Timestamp },
    #[error("expired at {expires}, and this machine's clock says {now}")]
    Expired { expires: Timestamp, now: Timestamp },
}

/// Decides whether the machine may use `config`.
pub fn admit(config: &MachineConfig, machine: &MachineContext) -> Result<(), Refusal> {
    let header = &config.header;
    if header.role != machine.role {
        return Err(Refusal::OtherRole { offered: header.role.clone(), own: machine.role.clone() });
    }
    if let Some(bound) = &machine.bound_to {
        check_binding(header, bound)?;
    }
    if let Some(mac) = &header.mac
        && !machine.macs.contains(mac)
    {
        return Err(Refusal::OtherHardware { offered: mac.clone(), own: machine.macs.join(", ") });
    }
    // Dates limit the first acceptance only: a machine must start with its own config at any later date.
    if machine.bound_to.as_ref().is_some_and(|bound| bound.serial == header.serial) {
        return Ok(());
    }
    // A firmware clock in local time is hours off until NTP has set it.
    if machine.clock_is_synchronised && header.issued.duration_since(machine.now) > SIGNER_TOLERANCE {
        return Err(Refusal::NotYetValid { issued: header.issued, now: machine.now });
    }
    if machine.now > header.expires {
        return Err(Refusal::Expired { expires: header.expires, now: machine.now });
    }
    Ok(())
}

fn check_binding(header: &Header, bound: &Binding) -> Result<(), Refusal> {
    if header.cluster != bound.cluster {
        return Err(Refusal::OtherCluster { offered: header.cluster.clone(), own: bound.cluster.clone() });
    }
    if header.cluster_id != bound.cluster_id {
        return Err(Refusal::RecreatedCluster {
            cluster: header.cluster.clone(),
            offered: header.cluster_id.clone(),
            own: bound.cluster_id.clone(),
        });
    }
    if header.machine != bound.machine {
        return Err(Refusal::OtherMachine { offered: header.machine.clone(), own: bound.machine.clone() });
    }
    if header.serial < bound.serial {
        return Err(Refusal::Superseded { offered: header.serial, stored: bound.serial });
    }
    Ok(())
}
