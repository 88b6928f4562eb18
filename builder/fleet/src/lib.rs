//! Running clusters: clients of their machines and of Kubernetes, and rolling changes.

pub mod changes;
pub mod cloud;
pub mod health;
pub mod kubernetes;
pub mod node;
pub mod pods;
pub mod pool;
pub mod probe;
pub mod recovery;
pub mod rollout;
pub mod support;
mod wait;
