//! A machine as a rollout sees it.

use std::collections::BTreeSet;
use std::time::Duration;

use machine_config::Part;
use semver::Version;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub name: String,
    /// Its role, with the architecture if the machine is healthy: `worker` or `worker-arm64`.
    pub image: String,
    pub parts: BTreeSet<Part>,
    /// The parts that work. The cluster lacks them while the machine restarts.
    pub serving: BTreeSet<Part>,
    /// Leads etcd, or has the VIP.
    pub is_leader: bool,
    /// Whether the machine was ever a part of the cluster. Others need not wait for a new one.
    pub has_joined: bool,
    /// The serial of its config, if it answers.
    pub config: Option<u64>,
    /// Since its last boot, if it answers.
    pub uptime: Option<Duration>,
    /// The running system, or why the machine is not healthy.
    pub system: Result<System, String>,
    /// Why the machine keeps its system, for example because it runs from memory.
    pub fixed: Option<String>,
}

/// The system that a machine runs or that a bundle contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct System {
    pub version: String,
    /// Machines refuse lower ones. A second build of a version has a higher one.
    pub generation: u64,
    pub kubernetes: Option<Version>,
    pub etcd: Option<Version>,
}

impl Machine {
    /// Whether the machine only runs pods, so that no other machine depends on it.
    pub fn is_worker(&self) -> bool {
        self.parts.iter().eq([&Part::Worker])
    }

    pub fn answers(&self) -> bool {
        self.config.is_some()
    }
}
