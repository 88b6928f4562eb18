//! Requests of the node API to the disks agent, over a Unix socket.
//!
//! A request is a line of JSON. The reply is a line, too: `{"Ok": document}` or `{"Err": text}`.

use serde::{Deserialize, Serialize};

pub const SOCKET: &str = "/run/slipway/disks/socket";
/// JSON with the health of disks, by their names.
pub const HEALTH: &str = "/run/slipway/disks/health";
/// JSON with the state of the mirror and the encryption.
pub const LAYERS: &str = "/run/slipway/disks/layers";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DisksRequest {
    /// The reply is a list of [`DiskContent`].
    List,
    /// Clears an unused disk.
    Wipe(Identity),
    /// Takes over a volume of an earlier installation. An encrypted one needs its secret.
    Adopt { disk: Identity, secret: Option<[u8; 32]> },
    /// From the config agent: copies its early config into the disks' record.
    StoreConfig,
    /// Makes the next boot remove STATE, and DATA unless it is kept.
    Reset { keep_data: bool, power_off: bool },
}

impl std::fmt::Debug for DisksRequest {
    /// Without the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::mem::discriminant(self).fmt(f)
    }
}

/// A disk as an operator has seen it before confirming that its data may go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Without /dev.
    pub name: String,
    pub bytes: u64,
    /// Empty if the disk has none.
    pub serial: String,
    /// Empty if the disk has none.
    pub model: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskContent {
    pub disk: Identity,
    /// Such as `an XFS file system`.
    pub holds: String,
    /// What uses the disk.
    pub user: Option<String>,
}
