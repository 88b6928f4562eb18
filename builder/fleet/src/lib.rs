//! Clusters and their machines: files, clients and changes.

pub mod changes;
pub mod cloud;
pub mod cluster;
pub mod health;
pub mod kubernetes;
pub mod monitor;
pub mod node;
pub mod pool;
pub mod probe;
pub mod recovery;
pub mod rollout;
pub mod support;
mod wait;
