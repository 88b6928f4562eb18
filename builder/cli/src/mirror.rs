//! The options for downloads, which all commands have.

use images::build::Options;
use images::mirror::MirrorChoice;

pub(crate) const HEADING: &str = "Downloads";

#[derive(Debug, Clone, clap::Args)]
pub struct MirrorArgs {
    /// Debian mirror. Default: $SLIPWAY_DEBIAN_MIRROR, or the one in this machine's apt sources, or else only the
    /// snapshot archive
    #[arg(long, value_name = "URL", global = true, help_heading = HEADING)]
    debian_mirror: Option<String>,
    /// Snapshot archive for the files that the mirror lacks, or `off`. Default: $SLIPWAY_DEBIAN_SNAPSHOT, or Debian's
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
