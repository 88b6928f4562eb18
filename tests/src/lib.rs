//! Helpers for tests on booted machines, which are in `booted/`.

pub mod api;
pub mod application;
pub mod browser;
pub mod cli;
pub mod cluster;
pub mod machine;
pub mod scanner;
pub mod snapshot_store;
pub mod tang;
pub mod terminal;
pub mod wait;
