//! The settings that the network agent has made in this boot. After a restart, it removes those that the config no
//! longer has, and leaves those of other programs alone.

use std::path::Path;

use machine_config::machine::Network;
use node_common::files::{self, FileError};
use serde::{Deserialize, Serialize};

use super::layout::Step;
use super::plan::Plan;

const PATH: &str = "/run/slipway/network/record.json";
const SIZE_MAX: u64 = 1024 * 1024;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Record {
    pub steps: Vec<Step>,
    /// With the index of their interface.
    pub plans: Vec<(u32, Plan)>,
    /// The config's network and MAC address, as soon as the machine has its address with these settings.
    pub complete: Option<(Network, Option<String>)>,
}

impl Record {
    pub fn read() -> Self {
        let bytes = files::read(Path::new(PATH), SIZE_MAX).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(super) fn write(&self) -> Result<(), FileError> {
        // These types always encode.
        files::replace(Path::new(PATH), &serde_json::to_vec(self).unwrap_or_default(), 0o644).map(drop)
    }
}
