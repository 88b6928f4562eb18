//! Virtual machines on one host and the network between them, without root and without containers.
//!
//! A lab is a set of machines (User-mode Linux or QEMU), a learning switch that connects their NICs by unix
//! sockets, and a supervisor process that owns both. The switch has a built-in port, the gateway, which answers ARP,
//! ping, DHCP, DNS and SNTP and forwards TCP ports of the host into the lab. This crate does not know what the guests are.

// Elsewhere, commands only look for labs.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

mod client;
mod error;
mod fault;
#[cfg(target_os = "linux")]
mod gateway;
mod labs;
mod mac;
mod machine;
pub mod metadata;
mod network;
mod protocol;
#[cfg(target_os = "linux")]
mod services;
mod spec;
#[cfg(target_os = "linux")]
mod supervisor;
#[cfg(target_os = "linux")]
mod switch;
#[cfg(target_os = "linux")]
mod sys;

pub use client::Client;
pub use error::{Error, Result};
pub use fault::Fault;
#[cfg(target_os = "linux")]
pub use gateway::Gateway;
pub use labs::{LabDir, Labs, Listed, SupervisorGuard};
pub use mac::{Mac, NotAMac};
pub use machine::{
    Accelerator, Boot, BootLoader, CRASH_LIMIT, CRASH_WINDOW, Create, Disk, DiskDevice, Firmware, LAB_PREFIX,
    MachineSpec, MachineStatus, NicModel, Off, POWER_ON, PowerState, QemuProgram, Selected, kvm_works,
};
pub use network::{CableSpec, Framing, Host, HostService, Network, Protocol, Subnet};
pub use protocol::{ForwardStatus, LabStatus, MachineOrder};
pub use spec::{BalancerSpec, DriverSpec, ForwardSpec, LabName, LabSpec};
#[cfg(target_os = "linux")]
pub use supervisor::supervise;
#[cfg(target_os = "linux")]
pub use switch::{PortStats, Switch};
