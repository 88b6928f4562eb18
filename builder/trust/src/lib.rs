//! Signed configs, their encryption for enrolment, the secrets of disks, and X.509 certificates. No module reads files or clocks.

pub mod disk_secret;
pub mod enrolment;
pub mod envelope;
pub mod pairing;
pub mod pki;
#[cfg(feature = "signing")]
pub mod signing;
