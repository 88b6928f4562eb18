//! The devices agent loads drivers: at boot for all devices, then for those that are plugged in.

use std::io;
use std::thread;
use std::time::Duration;

use modules::{ModuleError, Modules};
use node_common::notify::Notifier;
use node_sys::module::DeviceEvents;

/// Modules that neither a device nor a system call asks for: filtering of bridged traffic (Services on the pod's own
/// node), and the sysctls of connection tracking.
const ALWAYS: [&str; 2] = ["br_netfilter", "nf_conntrack"];
/// Keep the log of a kernel panic. The kernel uses only the first one that works: UEFI's variables survive power cuts,
/// and do not depend on the layout of memory.
const PSTORE: [&str; 2] = ["efi_pstore", "ramoops"];
/// Pause after an error of the socket, so that a permanent one takes no CPU.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum DevicesError {
    #[error("reading the index of modules")]
    Index(#[source] io::Error),
    #[error("listening to device events")]
    Events(#[source] io::Error),
}

/// Returns only errors.
pub fn run() -> Result<(), DevicesError> {
    let notifier = Notifier::from_environment();
    // Before the first look, so that no device is missed.
    let events = DeviceEvents::listen().map_err(DevicesError::Events)?;
    let Some(mut modules) = Modules::open().map_err(DevicesError::Index)? else {
        // User-mode Linux has all drivers built in.
        notifier.ready();
        loop {
            thread::park();
        }
    };
    for name in ALWAYS.into_iter().chain(PSTORE.into_iter().take_while(|_| !has_pstore())) {
        report(modules.load(name).err());
    }
    report(modules.load_drivers());
    notifier.ready();
    drop(modules);
    loop {
        let event = events.next();
        let device = event.as_ref().map(|event| new_device(event));
        if let Ok(None) = device {
            continue;
        }
        // Read again each time: the index takes memory, and devices are rarely plugged in.
        let Some(mut modules) = Modules::open().map_err(DevicesError::Index)? else { continue };
        match device {
            Ok(device) => report(modules.load_drivers_of(device.as_slice())),
            Err(error) => {
                tracing::warn!(%error, "device events were lost: looking at all devices");
                thread::sleep(ERROR_PAUSE);
                report(modules.load_drivers());
            }
        }
        // PID 1 looks for power buttons and watchdogs.
        notifier.ready();
    }
}

/// The kernel refuses a second backend with an error.
fn has_pstore() -> bool {
    std::fs::read_to_string("/sys/module/pstore/parameters/backend").is_ok_and(|name| name.trim() != "(null)")
}

fn report(errors: impl IntoIterator<Item = ModuleError>) {
    for error in errors.into_iter().filter(|error| !error.is_harmless()) {
        tracing::warn!(error = node_common::process::chain(&error), "loading a driver");
    }
}

/// The modalias of an added device. Network interfaces of pods have none.
fn new_device(event: &[u8]) -> Option<String> {
    let value = |name: &str| {
        event.split(|byte| *byte == 0).find_map(|text| text.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
    };
    value("ACTION").filter(|action| *action == b"add")?;
    Some(String::from_utf8_lossy(value("MODALIAS")?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_added_devices_with_a_modalias_count() {
        let event = |action: &str, rest: &str| {
            new_device(format!("{action}@/devices/x\0ACTION={action}\0DEVPATH=/devices/x\0{rest}").as_bytes())
        };
        assert_eq!(event("add", "SUBSYSTEM=usb\0MODALIAS=usb:v1\0SEQNUM=7\0").as_deref(), Some("usb:v1"));
        assert_eq!(event("remove", "MODALIAS=usb:v1\0"), None);
        assert_eq!(event("add", "SUBSYSTEM=net\0INTERFACE=veth1\0"), None);
    }
}
