//! The ways in which a machine unlocks its encrypted disks. `slipway unlock` always works.

use serde::{Deserialize, Serialize};

use crate::is_default;
use crate::registry::HttpUrl;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table such as { tpm = true }")]
pub struct DiskEncryption {
    pub tpm: bool,
    /// One answer is enough.
    #[serde(skip_serializing_if = "is_default")]
    pub tang: Vec<TangServer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `url` and `thumbprint`")]
pub struct TangServer {
    pub url: HttpUrl,
    /// Of the server's signing key, as `tang-show-keys` prints it.
    pub thumbprint: String,
}

impl DiskEncryption {
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        is_default(self)
    }
}
