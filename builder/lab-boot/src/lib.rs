//! What a lab knows of Slipway's machines: how their disks boot, and what their consoles say.

pub mod loader;
pub mod log;
