//! The failover agent: control planes agree within seconds that a node is lost, and move its work to others.
//!
//! Kubernetes needs 50 seconds for that, because its only evidence is the kubelet's Lease. That is also late while the API or
//! the node's CPUs are busy. A kernel answers pings in both cases, and pings cost no writes to etcd.

mod grace;
mod members;
mod pings;
mod steps;
mod task;
mod verdict;

pub use task::{FailoverError, run};
