//! Upgrades of the machine's system.

use crate::wire;

wire! {
    #[derive(Eq)]
    pub struct Upgrade {
        /// Version of the running system
        pub version: String,
        /// `x86-64` or `arm64`. Older versions leave it out, and are `x86-64`
        pub arch: Option<String>,
        /// Number of the running system, which grows with each update. Absent on machines that cannot upgrade
        pub generation: Option<u64>,
        pub phase: UpgradePhase,
        /// The update that `phase` is about
        pub update: Option<UpdateName>,
        /// Why the update failed, or why the machine cannot upgrade
        pub reason: Option<String>,
        /// Last lines of the failed boot's log
        #[serde(default)]
        pub log: Vec<String>,
    }

    #[derive(Eq)]
    pub struct UpdateName {
        pub version: String,
        pub generation: u64,
    }

    #[derive(Copy, Eq)]
    pub enum UpgradePhase {
        /// There was no upgrade
        None,
        /// Written and checked; `POST /v1/upgrade/boot` starts it
        Written,
        /// Running, but not yet healthy for long enough
        Trial,
        /// Running, and kept
        Good,
        /// The machine went back to the system before
        Failed,
    }

    /// The blocks of an update that the machine does not have, in order
    #[derive(Eq)]
    pub struct MissingBlocks {
        pub ranges: Vec<BlockRange>,
    }

    /// Blocks of 4 KiB
    #[derive(Copy, Eq)]
    pub struct BlockRange {
        pub first: u32,
        pub count: u32,
    }
}

impl MissingBlocks {
    pub fn bytes(&self) -> u64 {
        let blocks = self.ranges.iter().map(|range| u64::from(range.count));
        blocks.sum::<u64>().saturating_mul(4096)
    }
}
