//! The network agent configures NICs, bonds and VLANs, sets addresses statically or by DHCP, and writes the files in /etc.

pub(crate) mod apply;
pub(crate) mod boot_nic;
pub mod dhcp;
mod dhcpv6;
mod etc;
pub(crate) mod interfaces;
mod ipv6;
pub(crate) mod layout;
pub mod lease;
pub(crate) mod nic;
pub(crate) mod observe;
mod offload;
pub mod plan;
pub(crate) mod record;
pub(crate) mod search;
mod task;

pub use apply::LinkError;
pub(crate) use task::run_early;
pub use task::{NetworkAgentError, run};

pub(crate) const NET_CLASS: &str = "/sys/class/net";
