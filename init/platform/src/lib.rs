//! The hardware, hypervisor or cloud that the machine runs on.

pub mod cloud;
pub mod devices;
pub mod guest;
pub mod kernel_settings;
pub mod power;
