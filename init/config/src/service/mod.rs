//! Supervised services: the spec that people write, and the table that PID 1 reads.

mod access;
mod layout;
mod overlay;
mod sandbox;
mod spec;
mod table;

#[cfg(test)]
mod tests;

pub use crate::span::Span;
pub use access::{DirectoryMode, Group};
pub use layout::{LayoutError, layout};
pub use overlay::{OVERLAY_MAX, Overlay};
pub use sandbox::{Capability, Sandbox, SystemCalls};
pub use spec::{
    KillScope, Limits, NoTimeout, OomPolicy, ReadySpec, Restart, ServiceSpec, StartTimeout, StopSignal,
    StopSpec,
};
pub use table::{Ready, Table, TableError, Unit, UnitId};

/// Agents that read the machine config when they start, so every new config restarts them.
pub const CONFIG_READERS: [&str; 5] = ["cluster", "firewall", "kernel-settings", "network", "pki"];
