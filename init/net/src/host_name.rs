//! Sets the kernel's host name. A separate agent, because the call needs a capability that the network agent must not have.

use std::io;

use runtime::machine::{self, MachineError};

#[derive(Debug, thiserror::Error)]
pub enum HostNameError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error("setting the host name")]
    Set(#[source] io::Error),
}

pub fn run() -> Result<(), HostNameError> {
    let config = machine::load_plain()?;
    node_sys::host::set_hostname(config.header.machine.as_str()).map_err(HostNameError::Set)
}
