//! Obtains, verifies and stores the machine config.

pub mod config;
pub mod enrol;
