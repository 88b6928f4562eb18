//! Faults that a running lab can inject into its machines and their network.

use std::fmt;
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

/// A fault of one machine. It stays until it is cleared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The link carries no frame in either direction. The NIC still has a carrier.
    Cut,
    /// One cable, counted from 0, is out. Its NIC has no carrier.
    Unplug { cable: usize },
    /// Frames that the machine sends arrive later, as with `tc qdisc add dev eth0 root netem delay`.
    Delay { milliseconds: u64 },
    /// Frames that the machine sends are lost, as with `netem loss`.
    Loss { percent: u8 },
    /// The lab's time server answers this machine with a wrong time.
    Clock { seconds: i64 },
    /// The machine's process is stopped. Ends with the process.
    Pause,
    /// All writes to the machine's disks fail; reads work. Ends with the process.
    DiskErrors,
    /// Each operation of the machine's disks takes this much longer. Ends with the process.
    DiskDelay { milliseconds: u64 },
}

impl Fault {
    /// Adds the fault to `faults`, in place of one of the same kind.
    pub(crate) fn add_to(self, faults: &mut Vec<Fault>) {
        faults.retain(|fault| discriminant(fault) != discriminant(&self));
        faults.push(self);
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Unplug { cable } => write!(f, "cable {cable} unplugged"),
            Fault::Cut => f.write_str("link cut"),
            Fault::Delay { milliseconds } => write!(f, "delay {milliseconds} ms"),
            Fault::Loss { percent } => write!(f, "loss {percent} %"),
            Fault::Clock { seconds } => write!(f, "clock {seconds:+} s"),
            Fault::Pause => f.write_str("paused"),
            Fault::DiskErrors => f.write_str("disk errors"),
            Fault::DiskDelay { milliseconds } => write!(f, "disk delay {milliseconds} ms"),
        }
    }
}
