//! The Kubernetes client of the agents and of the command.

mod client;
mod error;
pub mod objects;

pub use client::{Api, FIELD_MANAGER, Watch};
pub use error::{ApiError, Cause, Refusal};
