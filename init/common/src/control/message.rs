//! Requests to PID 1 and its answers: encoded with postcard, one packet each.
//!
//! Only the processes of the image use them. People and other machines use the node API. Times are in milliseconds
//! since boot.

use std::fmt;
use std::time::Duration;

use machine_config::service::StopSignal;
use serde::{Deserialize, Serialize};

/// The longest packet in bytes, in either direction.
pub const PACKET_MAX: usize = 128 * 1024;
/// The most events in one answer.
pub const EVENTS_MAX: u16 = 512;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Request {
    Services,
    /// Why a service is not ready.
    Explain(String),
    /// At most `most` events from number `since` on.
    Events {
        since: u64,
        most: u16,
    },
    Stats,
    Do(Order),
    /// From logd: asks for the reading ends of all log pipes. They come with the answer, PID 1's own pipe first.
    LogPipes,
    /// From logind: delays a shutdown until [`Request::ReadyForShutdown`], or until the client disconnects.
    /// [`Answer::ShutdownBegins`] announces the shutdown.
    InhibitShutdown,
    ReadyForShutdown,
    /// From probed: asks for probes, which come as [`Answer::Probe`].
    Probing,
    /// From probed.
    Probed {
        probe: u64,
        result: ProbeResult,
    },
    /// From logind, once a shutdown has begun: its pods may take this much longer than usual.
    ExtendShutdown(Duration),
    /// From apid, for a client that waits for the end of a shutdown. PID 1 then keeps apid running after all else has
    /// stopped, until an order with `now`.
    ObserveShutdown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Start a service, at once if it pauses after a failure.
    Start(String),
    Stop(String),
    Restart(String),
    /// Send the signal that makes the service read its configuration again.
    Reload(String),
    /// Forget the failures of a service, and end its pause.
    Reset(String),
    /// Refuse to start, stop or restart a service until it is released.
    Hold(String),
    Release(String),
    /// Send one of the signals that the service's spec allows.
    Signal {
        service: String,
        signal: StopSignal,
    },
    Shutdown {
        kind: ShutdownKind,
        /// For the journal.
        reason: String,
        /// Give services no time to stop.
        now: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownKind {
    Reboot,
    PowerOff,
}

impl fmt::Display for ShutdownKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reboot => "reboot",
            Self::PowerOff => "power off",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    Services(Vec<ServiceView>),
    /// A line for the service, then one for each service that it waits for.
    Explained(Vec<String>),
    Events {
        events: Vec<EventRecord>,
        /// The number of the oldest event that is kept.
        oldest: u64,
        /// The number of the next event.
        next: u64,
    },
    Stats(SupervisorStats),
    /// The order is being carried out.
    Accepted {
        /// Whether it changes anything.
        changes: bool,
        /// Events that follow from the order have this number or a higher one.
        next_event: u64,
    },
    Refused(String),
    /// To the holder of [`Request::InhibitShutdown`].
    ShutdownBegins(ShutdownKind),
    LogPipes {
        /// In the order of the descriptors.
        pipes: Vec<LogPipe>,
        /// Whether the machine is up.
        up: bool,
    },
    /// To probed: run a probe, and answer with [`Request::Probed`].
    Probe {
        probe: u64,
        /// `http URL`, `https URL --ca FILE`, `tcp ADDR`, `unix PATH` or `file PATH`.
        words: Vec<String>,
        timeout_ms: u32,
    },
    /// To probed: the result is not needed any more.
    CancelProbe(u64),
    /// To [`Request::ObserveShutdown`]. `stopped`: only services with `until-end` are left.
    Shutdown {
        begun: bool,
        stopped: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeResult {
    Passed,
    /// Refused, or not answered in time.
    Failed,
    /// The probe could not be run, which says nothing about the service.
    Error,
}

/// The present state of a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceView {
    pub name: String,
    pub description: String,
    /// False if an operator or a shutdown has stopped the service.
    pub wanted: bool,
    pub state: StateName,
    pub since: u64,
    /// The main process.
    pub pid: Option<i32>,
    /// Starts since boot.
    pub starts: u32,
    /// Failures in a row.
    pub failures: u32,
    /// Whether an operator holds the service.
    pub held: bool,
    /// The latest failure.
    pub last_end: Option<String>,
    /// The latest `STATUS=` from the service.
    pub status: Option<String>,
    pub stamps: Stamps,
    /// Why an operator should look at the service.
    pub alarm: Option<String>,
    /// Whether the service fails so often that the node counts as degraded.
    pub degrades_node: bool,
    /// Whether the machine is up only when this service is ready.
    pub milestone: bool,
    /// Probes that could not be run.
    pub could_not_ask: u32,
}

/// When the latest start of a service reached each step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamps {
    pub wanted: Option<u64>,
    /// All milestones were ready, and the main process was started.
    pub started: Option<u64>,
    /// The main process executed its program.
    pub executed: Option<u64>,
    pub ready: Option<u64>,
}

/// The states of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StateName {
    Off,
    /// Waits for its milestones.
    Waiting,
    /// Started, but not ready.
    Starting,
    Ready,
    /// Was ready, but its probe fails now.
    Degraded,
    /// Has failed and pauses before the next start.
    Backoff,
    /// Got its stop signal.
    Stopping,
    /// Its remaining processes are being killed.
    Cleaning,
    /// Killed processes do not exit.
    Stuck,
    /// A task that has exited with status 0.
    Done,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    /// Counts from 1 at boot, without gaps.
    pub number: u64,
    pub at: u64,
    /// None for events of the machine.
    pub service: Option<String>,
    /// The old and the new state, if the state changed.
    pub change: Option<(StateName, StateName)>,
    pub cause: String,
}

/// PID 1 about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupervisorStats {
    /// When the machine was up.
    pub up: Option<u64>,
    pub shutdown: Option<ShutdownKind>,
    /// Crashes of PID 1 that it has survived.
    pub recoveries: u32,
    /// Log bytes lost because logd did not read its pipes.
    pub log_bytes_dropped: u64,
}

/// The log pipe of a service, and what the service may log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPipe {
    /// `init` for PID 1 itself.
    pub service: String,
    pub lines_per_second: u32,
    pub burst: u32,
    pub disk_mib: u16,
}

impl LogPipe {
    /// A pipe with the limits of all services.
    #[must_use]
    pub fn new(service: &str) -> Self {
        Self { service: service.to_owned(), lines_per_second: 10_000, burst: 50_000, disk_mib: 16 }
    }
}
