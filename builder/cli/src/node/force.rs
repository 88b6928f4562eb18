//! `--force`, for commands that stop machines.

use fleet::rollout::Guard;

#[derive(Debug, clap::Args)]
pub struct ForceArg {
    /// Stop a named machine even if the cluster depends on it because another machine has failed. Also continue if
    /// the Kubernetes API is unreachable
    #[arg(long)]
    force: bool,
}

impl ForceArg {
    pub(super) fn guard(&self) -> Guard {
        if self.force { Guard::Off } else { Guard::Quorum }
    }
}
