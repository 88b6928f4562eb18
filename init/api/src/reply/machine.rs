//! Version and status of the machine.

use super::ConfigTrial;
use crate::wire;

wire! {
    #[derive(Eq)]
    pub struct Version {
        /// API version, `v1`
        pub api: String,
        pub slipway: String,
        pub kernel: String,
        /// Role of the image
        pub role: String,
        /// Build time of the image (RFC 3339)
        pub built: Option<String>,
        /// Absent before the machine has a config
        pub machine: Option<String>,
        pub cluster: Option<String>,
    }

    /// Overview of a machine
    pub struct Status {
        pub machine: String,
        pub role: String,
        pub stage: Stage,
        /// Current time (RFC 3339)
        pub time: String,
        pub uptime_ms: u64,
        /// When the boot was complete, in milliseconds since kernel start
        pub up_ms: Option<u64>,
        /// Services that should run
        pub services_wanted: u32,
        /// Of these, services that are ready or done
        pub services_good: u32,
        /// The other ones by name
        pub waiting_for: Vec<String>,
        /// Most severe first
        pub alarms: Vec<Alarm>,
        /// Services that degrade the node by repeated failures
        #[serde(default)]
        pub degraded_by: Vec<String>,
        pub memory: Memory,
        /// Absent on machines with an older version
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub cpu: Option<Cpu>,
        /// Load averages over 1, 5 and 15 minutes
        pub load: [f64; 3],
        /// Pressure stall information, if the kernel provides it
        pub pressure: Vec<Pressure>,
        /// Serial of the active config
        pub config_serial: Option<u64>,
        /// Absent if the machine has kept its newest config
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub config_trial: Option<ConfigTrial>,
        /// Number of the next event
        pub next_event: u64,
    }

    #[derive(Copy, Eq)]
    pub enum Stage {
        /// Some milestones are not ready yet
        Booting,
        Up,
        Rebooting,
        ShuttingDown,
    }

    #[derive(Default, Eq)]
    pub struct ShutdownState {
        pub begun: bool,
        /// All pods and services have ended, and their data is on the disks
        pub synced: bool,
        /// `NAMESPACE/NAME` of the pods that did not stop in time. Empty until `synced`
        pub killed_pods: Vec<String>,
    }

    /// A problem that needs attention
    #[derive(Eq)]
    pub struct Alarm {
        pub service: String,
        pub text: String,
    }

    #[derive(Copy, Default, Eq)]
    pub struct Memory {
        pub total_bytes: u64,
        /// Estimate of memory available without swapping
        pub available_bytes: u64,
    }

    #[derive(Copy, Default, Eq)]
    pub struct Cpu {
        /// Number of CPUs
        pub count: u32,
        /// Time since boot in which CPUs were busy, summed over all of them
        pub busy_ms: u64,
    }

    /// Pressure stall information of a resource
    pub struct Pressure {
        /// `cpu`, `memory` or `io`
        pub resource: String,
        /// Share of the last 10 s in which at least one task waited
        pub some_percent: f64,
        /// Share of the last 10 s in which all tasks waited
        pub full_percent: f64,
        /// Total time in which at least one task waited
        pub some_us: u64,
        /// Total time in which all tasks waited
        pub full_us: u64,
    }
}
