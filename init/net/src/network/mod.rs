//! The network agent configures NICs, bonds and VLANs, sets addresses statically or by DHCP, and writes the files in /etc.

pub mod apply;
pub mod boot_nic;
pub mod dhcp;
pub mod dhcpv6;
mod etc;
pub mod interfaces;
mod ipv6;
pub mod layout;
pub mod lease;
pub mod nic;
pub mod observe;
mod offload;
pub mod plan;
pub mod record;
pub mod search;
mod task;

pub use apply::LinkError;
pub use task::run_early;
pub use task::{NetworkAgentError, run};

pub const NET_CLASS: &str = "/sys/class/net";
