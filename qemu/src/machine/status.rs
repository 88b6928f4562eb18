//! What a lab reports about a machine.

use serde::{Deserialize, Serialize};

use super::Off;
use crate::Fault;

/// Follows `LAB_PREFIX` on the console line that begins each start.
pub const POWER_ON: &str = "power on";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PowerState {
    Off,
    On,
    Stopping,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct MachineStatus {
    pub name: String,
    pub power: PowerState,
    pub off_because: Option<Off>,
    pub pid: Option<u32>,
    /// How often the lab has started or reset the machine.
    pub starts: u32,
    /// How the process ended when it crashed last, or why it could not be started.
    pub last_crash: Option<String>,
    pub faults: Vec<Fault>,
}
