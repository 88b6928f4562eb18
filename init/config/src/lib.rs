//! The schema of the signed machine config and of service specs. No I/O; `trust` checks signatures.

pub mod admission;
mod arch;
mod disk;
pub mod disk_encryption;
pub mod encryption;
pub mod etcd_quota;
pub mod families;
pub mod host;
pub mod kubernetes;
pub mod link;
pub mod log;
pub mod mac;
pub mod machine;
pub mod name;
pub mod nesting;
mod network;
pub mod newer;
pub mod node_label;
pub mod oidc;
pub mod pem;
pub mod platform;
pub mod pool;
pub mod port;
pub mod programs;
pub mod proxy;
pub mod redact;
pub mod registry;
pub mod reserved;
pub mod schema;
pub mod service;
pub mod shutdown;
pub mod snapshot_store;
pub mod span;
pub mod system;
pub mod time_server;
pub mod volumes;

pub use admission::{Refusal, admit};
pub use arch::Arch;
pub use machine::{MachineConfig, PlainConfig};
pub use name::{ClusterId, ClusterName, MachineName, Part, RoleName, ServiceName};
pub use span::Span;

/// Default values are not written, so that machines with an older version accept the config.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
