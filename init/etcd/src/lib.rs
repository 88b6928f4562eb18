//! Keeps this machine's etcd member in its cluster.
//!
//! [`start`] is the service `etcd` until it becomes etcd itself: it decides whether the member founds a cluster, joins one
//! or waits. [`run`] is the service `etcd-agent` beside it: it promotes the member, reports alarms, stores and copies
//! snapshots, and carries out requests of the node API, such as removing other members.

mod control;
mod copies;
mod decision;
mod marker;
mod outcome;
mod peer_name;
mod peers;
mod recover;
mod removal;
mod restore;
mod s3;
mod server;
mod settings;
mod snapshots;
mod start;
mod status;
mod task;

pub use start::start;
pub use task::{EtcdAgentError, run};
