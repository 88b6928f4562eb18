//! The pki agent: issues the certificates of the role's services, and applies the configuration that
//! `service_config` renders.

mod certificate;
mod clock_offset;
mod node_identity;
mod task;

pub use task::{PkiAgentError, run};
