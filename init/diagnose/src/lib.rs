//! Troubleshooting: network probes, captures, debug containers and crash logs.

pub mod debug;
mod icmp;
pub mod inspect;
pub mod pstore;
