//! Notes the machine's member outside etcd's data, which may be lost.

use std::path::Path;

use node_common::files::{self, FileError};
use node_common::paths;
use serde::{Deserialize, Serialize};

use super::control::{Member, hex};

const SIZE_MAX: u64 = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    /// Hexadecimal.
    pub member: String,
    /// `member-since` of the machine config.
    pub since: u64,
}

impl Marker {
    pub(super) fn write(&self) -> Result<(), FileError> {
        let text = toml::to_string(self).unwrap_or_default();
        files::replace(Path::new(paths::ETCD_MEMBER), text.as_bytes(), 0o644).map(drop)
    }

    pub(super) fn is_removed_from(&self, members: &[Member]) -> bool {
        members.iter().all(|member| hex(member.id) != self.member)
    }
}

/// An unreadable marker only shows that the machine has been a member.
pub(super) fn read() -> Option<Marker> {
    read_from(Path::new(paths::ETCD_MEMBER))
}

fn read_from(path: &Path) -> Option<Marker> {
    toml::from_str(&files::read_text(path, SIZE_MAX).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use fixture::stored_by_releases;

    use super::*;

    #[test]
    fn markers_of_every_release_are_read() {
        for sample in stored_by_releases("state/etcd/member") {
            assert_eq!(read_from(&sample).unwrap().member.len(), 16);
        }
    }
}
