//! The members of pools: their admission and removal.

pub(super) mod admission;
mod roster;
mod silence;
pub(super) mod task;

pub use roster::Roster;

/// Of the CertificateSigningRequests with which machines ask to join. The controller manager never signs them.
pub const SIGNER: &str = "slipway.local/member";
/// The annotation that tells a machine why its request waits.
pub const REASON: &str = "slipway-reason";
/// The annotation on the Node of a member that has shut down. Its value is the ID of that boot.
pub const SWITCHED_OFF: &str = "slipway-switched-off";
