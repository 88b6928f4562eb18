//! Reply types. Later versions may add fields, but never remove or redefine them. `…_ms` fields count from
//! boot.

mod audit_log;
mod boot;
mod config;
mod error;
mod etcd;
mod event;
mod host;
mod log;
mod machine;
mod members;
mod network;
mod service;
mod upgrade;

pub use audit_log::{AuditEntry, AuditLog};
pub use boot::{Boot, BootMark, ServiceBoot};
pub use config::{Certificate, Certificates, Config, ConfigChange, ConfigTrial, TrialPhase};
pub use error::{ErrorCode, ErrorReply};
pub use etcd::{Etcd, EtcdMember, EtcdSnapshot};
pub use event::Event;
pub use host::{
    Adoption, Disk, DiskHealth, DiskLayers, Disks, EncryptionState, MirrorDisk, MirrorHealth, Mount, Mounts,
    Partition, Process, Processes,
};
pub use log::LogLine;
pub use machine::{Alarm, Cpu, Memory, Pressure, ShutdownState, Stage, Status, Version};
pub use members::{Applicant, Member, MemberState, Members};
pub use network::{Lease, Link, Network, Route};
pub use service::{Accepted, Explanation, Service, Services, Stamps, State, Usage};
pub use upgrade::{BlockRange, MissingBlocks, UpdateName, Upgrade, UpgradePhase};
