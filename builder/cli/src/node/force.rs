//! `--force`, for commands that stop machines.

use fleet::rollout::Guard;

#[derive(Debug, clap::Args)]
pub struct ForceArg {
    /// Also stop a machine of --node that the cluster needs because another one has failed, and go on if the
    /// Kubernetes API is out of reach
    #[arg(long)]
    force: bool,
}

impl ForceArg {
    pub(super) fn guard(&self) -> Guard {
        if self.force { Guard::Off } else { Guard::Quorum }
    }
}
