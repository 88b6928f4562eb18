//! The service `early-network`: configures the network while the storage agent needs it.
//!
//! It has the user of the network agent, which then takes over as after its own restart.

use std::io;

use machine_config::PlainConfig;
use node_api::limits::CONFIG_BYTES_MAX;
use node_common::files::{self, FileError};
use node_common::process::Outcome;
use serde::{Deserialize, Serialize};

const REQUEST: &str = "/run/slipway/early-network.json";

#[derive(Serialize, Deserialize)]
struct Request {
    config: String,
    /// The MAC address of the NIC that the machine has used last.
    nic: Option<String>,
}

pub(crate) fn request(config: String, nic: Option<String>) -> Result<(), FileError> {
    // This type always encodes.
    let bytes = serde_json::to_vec(&Request { config, nic }).unwrap_or_default();
    files::replace(REQUEST.as_ref(), &bytes, 0o644).map(drop)
}

/// `configure` is the network agent.
pub fn run(configure: fn(PlainConfig, Option<String>) -> Result<(), String>) -> Outcome {
    let mut is_started = false;
    super::until_mounted(|| {
        if !is_started && let Ok(bytes) = files::read(REQUEST.as_ref(), 2 * CONFIG_BYTES_MAX as u64) {
            is_started = true;
            super::repeat("configuring the network", move || {
                let Request { config, nic } = serde_json::from_slice(&bytes)?;
                configure(PlainConfig::parse(&config).map_err(io::Error::other)?, nic)
                    .map_err(io::Error::other)
            });
        }
    });
    Ok(())
}
