//! Privileges of a service. `node-sys` applies the sandbox between clone and exec.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Sandbox {
    /// No sandbox: for services that run containers. Excludes all other fields.
    pub privileged: bool,
    /// Capabilities in the bounding set and, for services that do not run as root, in the ambient set.
    pub capabilities: BTreeSet<Capability>,
    /// System calls in addition to those that every service may use.
    pub system_calls: BTreeSet<SystemCalls>,
    /// An own /tmp, with at most 64 MiB and 16384 files.
    pub private_tmp: bool,
}

impl Default for Sandbox {
    fn default() -> Self {
        Self {
            privileged: false,
            capabilities: BTreeSet::new(),
            system_calls: BTreeSet::new(),
            private_tmp: true,
        }
    }
}

/// Groups of system calls that change global state. Only privileged services may reboot, use bpf, trace,
/// create namespaces or use io_uring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SystemCalls {
    Clock,
    HostName,
    /// Loads kernel modules from files.
    Modules,
    Mounts,
}

impl SystemCalls {
    /// The capability that the kernel asks for.
    #[must_use]
    pub fn capability(self) -> Capability {
        match self {
            Self::Clock => Capability::SysTime,
            Self::HostName | Self::Mounts => Capability::SysAdmin,
            Self::Modules => Capability::SysModule,
        }
    }
}

macro_rules! capabilities {
    ($($name:ident = $number:literal),* $(,)?) => {
        /// A capability, see capabilities(7).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Capability { $($name = $number),* }

        impl Capability {
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

capabilities!(
    Chown = 0,
    DacOverride = 1,
    DacReadSearch = 2,
    Fowner = 3,
    Fsetid = 4,
    Kill = 5,
    Setgid = 6,
    Setuid = 7,
    Setpcap = 8,
    LinuxImmutable = 9,
    NetBindService = 10,
    NetBroadcast = 11,
    NetAdmin = 12,
    NetRaw = 13,
    IpcLock = 14,
    IpcOwner = 15,
    SysModule = 16,
    SysRawio = 17,
    SysChroot = 18,
    SysPtrace = 19,
    SysPacct = 20,
    SysAdmin = 21,
    SysBoot = 22,
    SysNice = 23,
    SysResource = 24,
    SysTime = 25,
    SysTtyConfig = 26,
    Mknod = 27,
    Lease = 28,
    AuditWrite = 29,
    AuditControl = 30,
    Setfcap = 31,
    MacOverride = 32,
    MacAdmin = 33,
    Syslog = 34,
    WakeAlarm = 35,
    BlockSuspend = 36,
    AuditRead = 37,
    Perfmon = 38,
    Bpf = 39,
    CheckpointRestore = 40,
);

impl Capability {
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }
}
