//! Stores the settings that a machine needs before it can read STATE.

use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use disk::early_config::{is_needed, text};
use machine_config::MachineConfig;
use node_common::disk_requests::{DisksRequest, SOCKET};
use node_common::files::{self, FileError};
use node_common::notify::Notifier;
use node_common::paths;
use node_common::socket;
use runtime::health;

use super::ConfigAgentError;

/// A request of the node API may be waiting.
const STORED_WITHIN: Duration = Duration::from_secs(3);

pub(super) fn store(config: &MachineConfig) -> Result<(), FileError> {
    let path = Path::new(paths::EARLY_CONFIG);
    if !is_needed(config) && !path.exists() {
        return Ok(());
    }
    files::replace(path, text(config).as_bytes(), 0o600)?;
    // A reboot may follow at once. Otherwise the disks agent finds the file by itself, and reports errors.
    let _ = UnixStream::connect(SOCKET).and_then(|agent| -> io::Result<Result<(), String>> {
        agent.set_read_timeout(Some(STORED_WITHIN))?;
        socket::send(&agent, &DisksRequest::StoreConfig)?;
        socket::receive(&mut BufReader::new(agent))
    });
    Ok(())
}

pub(crate) fn must_encrypt_first(config: &MachineConfig) -> bool {
    let is_late = ![paths::DISK_SECRET, paths::ACCEPTED, paths::EARLY_CONFIG]
        .iter()
        .any(|path| Path::new(path).exists());
    is_late && config.system.disk_encryption.is_some()
}

/// A first config may come after the disk was formatted. The machine then reboots, before any secret is on a plain disk.
pub(super) fn encrypt_first(config: &MachineConfig, notifier: &mut Notifier) -> Result<(), ConfigAgentError> {
    if must_encrypt_first(config) {
        store(config)?;
        let reason = "the config needs an encrypted disk";
        notifier.status(reason);
        health::reboot(reason.to_owned()).map_err(ConfigAgentError::Health)?;
        loop {
            std::thread::park();
        }
    }
    Ok(())
}
