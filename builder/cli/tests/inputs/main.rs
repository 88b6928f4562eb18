//! `slipway lock` and `slipway fetch` with a local mirror, and the certificate authorities in images.

#![allow(clippy::unwrap_used, reason = "what cannot be set up is a failed test")]

mod certificates;
mod fetching;
mod fixture;
#[cfg(feature = "lock")]
mod locking;
mod mirror;
mod offline;
mod proxy;
#[allow(dead_code, reason = "other tests use the rest")]
#[path = "../reference_tools/mod.rs"]
mod reference_tools;
mod snapshot;
