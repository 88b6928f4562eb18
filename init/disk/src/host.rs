//! What this crate needs from the agents for configs and updates, which depend on it.

use std::path::Path;

use machine_config::admission::Binding;
use machine_config::{MachineConfig, PlainConfig};
use node_common::control::message::{Answer, Order, Request, ShutdownKind};
use node_common::control::{CONTROL, client};
use node_common::{files, paths};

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
    /// Whether all services are ready.
    pub is_up: fn() -> bool,
}

/// The running config, without secrets.
pub(crate) fn config() -> Result<PlainConfig, String> {
    let text = files::read_text(paths::MACHINE_REDACTED.as_ref(), node_api::limits::CONFIG_BYTES_MAX as u64);
    PlainConfig::parse(&text.map_err(|error| error.to_string())?)
        .map_err(|error| format!("reading {}: {error}", paths::MACHINE_REDACTED))
}

/// Returns only if PID 1 refuses, with the reason.
pub(crate) fn shut_down(kind: ShutdownKind, reason: String) -> String {
    match client::ask(Path::new(CONTROL), &Request::Do(Order::Shutdown { kind, reason, now: false })) {
        Ok(Answer::Refused(why)) => why,
        Ok(_) => loop {
            std::thread::park();
        },
        Err(error) => error.to_string(),
    }
}
