//! The machine's network: links, addresses, time, the firewall and the virtual address.

pub mod clock;
pub mod firewall;
pub mod host_name;
pub mod keepalived;
pub mod links;
pub mod network;
