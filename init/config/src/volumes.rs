//! Directories of a machine that have a disk of their own.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::machine::DiskSelector;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Volumes {
    pub etcd: Option<DiskSelector>,
    pub containerd: Option<DiskSelector>,
    pub local: Option<DiskSelector>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeName {
    Etcd,
    Containerd,
    Local,
}

impl VolumeName {
    pub const ALL: [Self; 3] = [Self::Etcd, Self::Containerd, Self::Local];

    /// Of its partition and file system.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Etcd => "slipway-etcd",
            Self::Containerd => "slipway-images",
            Self::Local => "slipway-local",
        }
    }
}

impl Volumes {
    #[must_use]
    pub fn get(&self, name: VolumeName) -> Option<&DiskSelector> {
        match name {
            VolumeName::Etcd => self.etcd.as_ref(),
            VolumeName::Containerd => self.containerd.as_ref(),
            VolumeName::Local => self.local.as_ref(),
        }
    }

    pub fn selectors(&mut self) -> impl Iterator<Item = (VolumeName, &mut DiskSelector)> {
        let all = VolumeName::ALL.into_iter().zip([&mut self.etcd, &mut self.containerd, &mut self.local]);
        all.filter_map(|(name, selector)| Some((name, selector.as_mut()?)))
    }
}

impl fmt::Display for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Etcd => "etcd",
            Self::Containerd => "containerd",
            Self::Local => "local",
        })
    }
}
