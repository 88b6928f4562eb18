//! Processes, mounts and disks.

use crate::wire;

wire! {
    pub struct Processes {
        pub processes: Vec<Process>,
    }

    #[derive(Eq)]
    pub struct Process {
        pub pid: u32,
        pub parent: u32,
        pub user: u32,
        /// State as in proc(5): R, S, D, Z, …
        pub state: String,
        /// Absent for kernel threads
        pub service: Option<String>,
        /// UID of its pod. Absent on machines with an older version
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub pod: Option<String>,
        pub threads: u32,
        /// Including shared pages
        pub resident_bytes: u64,
        pub cpu_ms: u64,
        /// Start time in milliseconds since boot
        pub started_ms: u64,
        /// Kernel's short name
        pub name: String,
        /// Command line, empty for kernel threads
        pub command: String,
    }

    pub struct Mounts {
        pub mounts: Vec<Mount>,
    }

    #[derive(Eq)]
    pub struct Mount {
        pub source: String,
        pub target: String,
        /// File system type
        pub kind: String,
        pub options: String,
        pub size_bytes: Option<u64>,
        /// Free space for unprivileged users
        pub available_bytes: Option<u64>,
    }

    pub struct Disks {
        pub disks: Vec<Disk>,
        #[serde(flatten)]
        pub layers: DiskLayers,
    }

    #[derive(Default)]
    pub struct DiskLayers {
        /// Absent without a mirror, and for one of 0.3.0
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub mirror: Option<MirrorHealth>,
        /// Absent with plain disks, and on machines with an older version
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub encryption: Option<EncryptionState>,
    }

    pub struct MirrorHealth {
        /// Those that were in the mirror at boot
        pub disks: Vec<MirrorDisk>,
        /// Two disks have all data
        pub is_whole: bool,
        /// Found by the last scrub in this boot. An upper bound
        pub mismatched_bytes: u64,
    }

    pub struct MirrorDisk {
        /// Device name without /dev
        pub name: String,
        pub has_failed: bool,
        /// At least this many reads have failed. The mirror repairs such sectors from the other disk
        pub read_errors: u64,
    }

    pub struct EncryptionState {
        /// The public recovery key that opens all mounted volumes. Absent while their headers are being written
        pub recovery_key: Option<String>,
    }

    pub struct Adoption {
        /// Such as `etcd`
        pub volume: String,
        /// If present, nothing has changed yet: open this with the recovery key, and repeat the request with the secret
        pub sealed_secret: Option<String>,
    }

    #[derive(Eq)]
    pub struct Disk {
        /// Device name without /dev
        pub name: String,
        pub size_bytes: u64,
        pub read_only: bool,
        pub model: Option<String>,
        /// Serial number
        #[serde(default)]
        pub serial: Option<String>,
        /// What is on the disk, such as `an XFS file system`. Absent for devices in memory
        #[serde(default)]
        pub holds: Option<String>,
        /// What uses the disk now. Such a disk cannot be cleared
        #[serde(default)]
        pub user: Option<String>,
        /// Devices built on this one, such as `dm-0`
        pub holders: Vec<String>,
        pub partitions: Vec<Partition>,
        pub read_bytes: u64,
        pub written_bytes: u64,
        /// From SMART, at most ten minutes old. Absent for most virtual disks
        #[serde(default)]
        pub health: Option<DiskHealth>,
    }

    #[derive(Eq)]
    pub struct DiskHealth {
        /// The disk's own verdict
        pub failing: bool,
        /// The used part of an SSD's life. It can exceed 100
        pub wear_percent: Option<u64>,
        /// Media errors, or bad sectors
        pub errors: Option<u64>,
        pub celsius: Option<u64>,
    }

    #[derive(Eq)]
    pub struct Partition {
        /// Device name without /dev
        pub name: String,
        /// Name in the partition table
        pub label: Option<String>,
        pub start_bytes: u64,
        pub size_bytes: u64,
    }
}
