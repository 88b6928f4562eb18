//! Requests of the node API to the etcd agent, over a Unix socket.
//!
//! A request is a line of JSON. The reply is a line, too: `{"Ok": document}` or `{"Err": text}`. The bytes of a snapshot
//! follow the line.

use std::net::IpAddr;

use machine_config::proxy::Proxy;
use machine_config::snapshot_store::SnapshotStore;
use serde::{Deserialize, Serialize};

pub const SOCKET: &str = "/run/slipway/etcd/socket";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EtcdRequest {
    Status,
    Defragment,
    /// Makes this member the leader.
    Lead,
    /// Removes the member of another machine, which leaves the cluster.
    Remove {
        name: String,
        address: IpAddr,
    },
    /// Takes a snapshot, or reads a stored one.
    Snapshot {
        stored: Option<String>,
    },
    /// Keeps the snapshot that follows, for a later `Restore`.
    Upload,
    /// Makes the next start of etcd replace its data by the uploaded snapshot.
    Restore {
        /// The time in milliseconds since 1970. The same on all members.
        id: u64,
    },
    /// Makes the next start of etcd drop all other members.
    Recover,
}

/// A store for snapshots, and the proxy in front of it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    pub store: SnapshotStore,
    pub proxy: Option<Proxy>,
}
