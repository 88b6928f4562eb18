//! What this crate needs from the agents for configs and updates, which depend on it.

use std::path::Path;

use machine_config::admission::Binding;
use machine_config::{MachineConfig, PlainConfig};
use node_common::control::message::{Order, ShutdownKind};
use runtime::{health, machine};

/// The machine that STATE belongs to, and whether it is this machine.
type Owner = Option<(Binding, bool)>;

#[derive(Debug)]
pub struct Host {
    /// The config that a new machine will accept, before STATE exists.
    pub new_config: fn() -> Option<MachineConfig>,
    /// Takes an unmounted STATE partition, and the result of `new_config`.
    pub owner: fn(&Path, Option<&MachineConfig>) -> Owner,
    pub has_config_disk: fn() -> bool,
    /// Copies the system of the first disk to the second, if it is not the running one. Returns whether it did.
    pub catch_up: fn(&Path, &Path) -> Result<bool, String>,
    /// Whether the boot loader on this disk would not return to an older system. True if the disk has no system.
    pub has_passed_trial: fn(&Path) -> bool,
}

/// The running config, without secrets.
pub(crate) fn config() -> Result<PlainConfig, String> {
    machine::load_plain().map_err(|error| error.to_string())
}

/// Returns only if PID 1 refuses, with the reason.
pub(crate) fn shut_down(kind: ShutdownKind, reason: String) -> String {
    match health::order(Order::Shutdown { kind, reason, now: false }) {
        Ok(()) => loop {
            std::thread::park();
        },
        Err(why) => why,
    }
}
