//! The members of pools: who may join, and whose Node is removed.

pub(super) mod admission;
mod roster;
mod silence;
pub(super) mod task;

pub(crate) use roster::Roster;

/// Of the CertificateSigningRequests with which machines ask to join. The controller manager never signs them.
pub(crate) const SIGNER: &str = "slipway.local/member";
/// The annotation that tells a machine why its request waits.
pub(crate) const REASON: &str = "slipway-reason";
/// The annotation of a Node whose member has shut down, with the ID of that boot.
pub(crate) const SWITCHED_OFF: &str = "slipway-switched-off";
