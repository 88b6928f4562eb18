//! The messages on a lab's control socket: a JSON document per line, and a reply to each request.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::machine::MachineStatus;

/// The supervisor writes this line to its standard output when it starts the machines.
pub(crate) const READY: &str = "ready";

/// The command that started the supervisor writes this byte to its standard input to let the lab live on.
pub(crate) const DETACH: u8 = b'd';

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MachineOrder {
    /// Switch the machine on.
    Start,
    /// Press the power button, and cut the power after a timeout.
    Stop,
    /// Like `Stop`, and switch the machine on again.
    Reboot,
    /// Cut the power.
    Kill,
    /// Press the reset button.
    Reset,
    /// Cut the power and switch the machine on again.
    PowerCycle,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    Status {},
    Machine {
        machine: String,
        order: MachineOrder,
        /// For `stop` and `reboot`: milliseconds until the power is cut.
        #[serde(default, rename = "timeout-ms")]
        timeout_ms: Option<u64>,
    },
    /// Give a spare machine new disks, while it is off.
    ReplaceDisks {
        machine: String,
    },
    /// Add a fault to a machine.
    Fault {
        machine: String,
        fault: Fault,
    },
    /// Separate groups of machines.
    Partition {
        groups: Vec<Vec<String>>,
    },
    /// Remove the faults of one machine, or all faults and the partition.
    Clear {
        machine: Option<String>,
    },
    /// Forward a port of the host to an address in the lab, unless one is forwarded already.
    Forward {
        target: SocketAddr,
    },
    /// Kill all machines and end.
    Down {},
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// Done or in progress.
    Done,
    Status(Box<LabStatus>),
    /// The forwarded port of the host.
    Forwarded(SocketAddr),
    /// The error message.
    Refused(String),
}

/// A port of the host that is forwarded into the lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ForwardStatus {
    pub name: String,
    /// The address on the host.
    pub host: SocketAddr,
    /// The address in the lab.
    pub target: SocketAddr,
    /// The machine that has the target address now. A VIP moves.
    pub machine: Option<String>,
}

/// The state of a running lab.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LabStatus {
    pub name: String,
    pub driver: String,
    /// The supervisor's process id.
    pub pid: u32,
    pub up_for_ms: u64,
    /// Whether the lab goes down with the command that started it.
    pub attached: bool,
    pub forwards: Vec<ForwardStatus>,
    pub machines: Vec<MachineStatus>,
    /// Groups of machines that do not reach each other.
    pub partition: Vec<Vec<String>>,
}
