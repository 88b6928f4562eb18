//! Boots machines over the network and gives them their signed configs.
//!
//! `dhcp` tells the firmware where to find iPXE, `tftp` and `http` deliver it, and iPXE loads the images over HTTP.
//! The booted machine then requests its config; `enrolment` decides who gets one. These modules are functions from
//! a packet or request to a reply. `server` and `socket` have the sockets;
//! `server` also reports progress as [`Event`]s.

#![cfg(target_os = "linux")]

pub mod dhcp;
pub mod enrolment;
mod event;
mod firmware;
pub mod http;
mod machine;
mod port_owner;
mod server;
mod socket;
pub mod tftp;

pub use event::{Event, Stage};
pub use firmware::{Drivers, Firmware};
pub use machine::{Identity, Machine, Machines};
pub use port_owner::Owner;
pub use server::{Addresses, Ports, Server, Settings};
pub use socket::ServeError;
