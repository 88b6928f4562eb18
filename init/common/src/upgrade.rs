//! Requests of the node API to the update agent, over a Unix socket.
//!
//! A request is a line of JSON. The bytes of an offer or of blocks follow. The reply is a line, too: `{"Ok": document}` or
//! `{"Err": text}`.

use serde::{Deserialize, Serialize};

pub const SOCKET: &str = "/run/slipway/update/socket";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeRequest {
    Status,
    /// The signed header and the index of an update follow.
    Offer,
    /// The blocks that the machine lacks follow.
    Write,
    /// Makes the next boot try the written update.
    Boot,
    /// Makes the next boot use the system before the last upgrade.
    Rollback,
    /// Only the checks of a rollback.
    Previous,
}
