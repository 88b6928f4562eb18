//! A machine's etcd member and its snapshots.

use crate::wire;

wire! {
    #[derive(Eq)]
    pub struct Etcd {
        /// Absent while etcd does not answer
        pub member: Option<EtcdMember>,
        /// Snapshots on the machine's disk, latest first
        pub snapshots: Vec<EtcdSnapshot>,
        /// The latest snapshot that the machine has copied to the snapshot store
        pub copied: Option<String>,
    }

    #[derive(Eq)]
    pub struct EtcdMember {
        /// Hexadecimal, as in etcd's logs
        pub id: String,
        pub version: String,
        /// Whether the cluster has a leader, and so a quorum
        pub has_leader: bool,
        pub is_leader: bool,
        /// Whether the member still receives data and has no vote
        pub is_learner: bool,
        /// Names of the cluster's members. Empty without a quorum, and while this member is a learner
        pub members: Vec<String>,
        /// Whether the others know this member by its name, so that its address may change
        #[serde(default)]
        pub is_named: bool,
        pub size_bytes: u64,
        /// Space in use; `slipway etcd defrag` releases the rest
        pub used_bytes: u64,
        /// etcd refuses writes beyond this size
        pub quota_bytes: u64,
        /// Problems with the next step
        pub alarms: Vec<String>,
    }

    #[derive(Eq)]
    pub struct EtcdSnapshot {
        /// Time when it was taken (RFC 3339)
        pub name: String,
        pub bytes: u64,
    }
}
