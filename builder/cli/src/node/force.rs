//! `--force`, for commands that stop named machines.

use fleet::rollout::Guard;

#[derive(Debug, clap::Args)]
pub struct ForceArg {
    /// Also stop a machine of --node that the cluster needs because another one has failed
    #[arg(long, conflicts_with = "all")]
    force: bool,
}

impl ForceArg {
    pub(super) fn guard(&self) -> Guard {
        if self.force { Guard::Off } else { Guard::Quorum }
    }
}
