//! The options for downloads, which all commands have.

use images::build::Options;
use images::mirror::MirrorChoice;

pub(crate) const HEADING: &str = "Downloads";

#[derive(Debug, Clone, clap::Args)]
pub struct MirrorArgs {
    /// Debian package mirror. Default: $SLIPWAY_DEBIAN_MIRROR, then the mirror in this computer's apt sources. If
    /// there is none, only the snapshot archive is used
    #[arg(long, value_name = "URL", global = true, help_heading = HEADING)]
    debian_mirror: Option<String>,
    /// Snapshot archive for packages that the mirror no longer has, or `off`. Default: $SLIPWAY_DEBIAN_SNAPSHOT, or
    /// Debian's own archive
    #[arg(long, value_name = "URL", global = true, help_heading = HEADING)]
    debian_snapshot: Option<String>,
    /// Fail instead of downloading missing sources
    #[arg(long, global = true, help_heading = HEADING)]
    offline: bool,
}

impl MirrorArgs {
    pub fn options(self) -> Options {
        let mirror = MirrorChoice { mirror: self.debian_mirror, snapshot: self.debian_snapshot };
        Options { mirror, offline: self.offline, ..Options::default() }
    }
}
