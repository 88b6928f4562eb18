//! Debian packages: `slipway lock` resolves them from signed suites, builds read and unpack them.
//!
//! No maintainer script ever runs.

pub mod archive;
pub mod index;
pub mod relation;
pub mod release;
pub mod resolve;
pub mod tree;

pub use tree::{unpack_closure, unpack_packages};
