//! Query parameters and request bodies. Unknown fields are refused, so that typos have no effect.

use std::net::IpAddr;

use crate::wire;

wire! {
    /// Selects log lines that match all given fields.
    #[derive(Default, Eq)]
    #[serde(deny_unknown_fields, default)]
    pub struct LogQuery {
        /// Service to show (also `kernel`, `init`). Default: all
        #[serde(skip_serializing_if = "Option::is_none")]
        pub service: Option<String>,
        /// Lines from this time on (RFC 3339)
        #[serde(skip_serializing_if = "Option::is_none")]
        pub since: Option<String>,
        /// Boot: an id, `current`, or a number of boots ago. Default: all
        #[serde(skip_serializing_if = "Option::is_none")]
        pub boot: Option<String>,
        /// Lines that contain this text
        #[serde(skip_serializing_if = "Option::is_none")]
        pub grep: Option<String>,
        /// Lines saved when the service failed. Needs `service`
        #[serde(skip_serializing_if = "Option::is_none")]
        pub failure: Option<Failure>,
        /// Only this many of the latest lines
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tail: Option<u64>,
        /// Keep the stream open and send new lines
        #[serde(skip_serializing_if = "is_false")]
        pub follow: bool,
    }

    #[derive(Copy, Eq)]
    pub enum Failure {
        /// First failure since boot
        First,
        Latest,
    }

    #[derive(Default, Eq)]
    #[serde(deny_unknown_fields, default)]
    pub struct EventQuery {
        /// First event number. Default: the oldest available
        #[serde(skip_serializing_if = "Option::is_none")]
        pub since: Option<u64>,
        /// Service to show. Default: all
        #[serde(skip_serializing_if = "Option::is_none")]
        pub service: Option<String>,
        /// Keep the stream open and send new events
        #[serde(skip_serializing_if = "is_false")]
        pub follow: bool,
    }

    #[derive(Eq)]
    #[serde(deny_unknown_fields)]
    pub struct SignalRequest {
        /// Signal that the service's spec allows
        pub signal: Signal,
    }

    #[derive(Copy, Eq)]
    #[allow(missing_docs, reason = "named by signal(7)")]
    pub enum Signal { Term, Int, Hup, Quit, Usr1, Usr2, Kill }

    #[derive(Default, Eq)]
    #[serde(deny_unknown_fields, default)]
    pub struct EtcdSnapshotRequest {
        /// Name of a stored snapshot. Default: take a new one
        #[serde(skip_serializing_if = "Option::is_none")]
        pub stored: Option<String>,
    }

    #[derive(Eq)]
    #[serde(deny_unknown_fields)]
    pub struct EtcdRemoveRequest {
        /// Name of the machine that leaves
        pub name: String,
        /// Address of the machine. Finds a member that has never started, because it has no name
        pub address: IpAddr,
    }

    #[derive(Copy, Eq)]
    #[serde(deny_unknown_fields)]
    pub struct EtcdRestoreRequest {
        /// The time in milliseconds since 1970. Must be the same on all members
        pub id: u64,
    }

    /// A disk as `GET /v1/disks` shows it. The machine refuses if one of the fields differs
    #[derive(Eq)]
    #[serde(deny_unknown_fields)]
    pub struct WipeRequest {
        /// Device name without /dev
        pub name: String,
        pub size_bytes: u64,
        #[serde(default)]
        pub model: Option<String>,
        #[serde(default)]
        pub serial: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    pub struct AdoptRequest {
        pub disk: WipeRequest,
        /// The secret of an encrypted volume
        #[serde(default)]
        pub secret: Option<[u8; 32]>,
    }

    #[derive(Copy, Default, Eq)]
    #[serde(deny_unknown_fields, default)]
    pub struct ResetRequest {
        /// Keep DATA, except the data of etcd. The config, certificates and identities are always removed
        #[serde(skip_serializing_if = "is_false")]
        pub keep_data: bool,
        /// Shut down after the reset, instead of waiting for a config
        #[serde(skip_serializing_if = "is_false")]
        pub power_off: bool,
    }

    #[derive(Default, Eq)]
    #[serde(deny_unknown_fields, default)]
    pub struct EndRequest {
        /// Reason for the event log
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reason: Option<String>,
        /// Kill services without waiting for them to stop
        #[serde(skip_serializing_if = "is_false")]
        pub now: bool,
        /// Reboot by the firmware, although the config has `kexec`
        #[serde(skip_serializing_if = "is_false")]
        pub firmware: bool,
    }
}

fn is_false(value: &bool) -> bool {
    !*value
}

impl Signal {
    pub const ALL: [Self; 7] =
        [Self::Term, Self::Int, Self::Hup, Self::Quit, Self::Usr1, Self::Usr2, Self::Kill];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Term => "term",
            Self::Int => "int",
            Self::Hup => "hup",
            Self::Quit => "quit",
            Self::Usr1 => "usr1",
            Self::Usr2 => "usr2",
            Self::Kill => "kill",
        }
    }
}
