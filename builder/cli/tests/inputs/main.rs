//! The inputs of images: locking and fetching with local servers, checks of the host, changed inputs, and the
//! certificate authorities.

#![allow(clippy::unwrap_used, reason = "what cannot be set up is a failed test")]

mod cache;
mod certificates;
mod fetching;
mod fixture;
mod host;
mod locking;
mod mirror;
mod offline;
mod outdated;
mod proxy;
#[allow(dead_code, reason = "other tests use the rest")]
#[path = "../reference_tools/mod.rs"]
mod reference_tools;
mod snapshot;
