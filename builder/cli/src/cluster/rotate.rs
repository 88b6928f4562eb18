//! `slipway cluster rotate`: replaces a secret while the cluster keeps running.

use anyhow::{Result, ensure};
use fleet::changes;

use super::{ClusterArgs, change};
use crate::Context;
use crate::node::preview;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Secret to replace
    secret: Secret,
    /// Revoke the old service account key immediately, for example after a leak. Pods may get authentication errors
    /// for two minutes
    #[arg(long)]
    now: bool,
    /// Only show the order in which machines would change, and which ones would be skipped
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
enum Secret {
    /// The key that encrypts Kubernetes Secrets in etcd. Rotation takes about three minutes. Old keys are kept so
    /// that older snapshots stay readable
    Encryption,
    /// The key that signs service account tokens. Run the command again after 25 hours to remove the old key
    ServiceAccount,
    /// The bootstrap tokens that nodes use to join. Machines that are powered off keep their old token
    Bootstrap,
    /// All CAs and the certificates they issued. Once your other clients have the new CAs, run the command again to
    /// remove the old ones
    Ca,
    /// The recovery key for encrypted disks. Old keys are kept for disks that are currently detached
    DiskRecovery,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    ensure!(args.secret == Secret::ServiceAccount || !args.now, "--now is only for service-account");
    let secret = match args.secret {
        Secret::Encryption => changes::Secret::Encryption,
        Secret::ServiceAccount => changes::Secret::ServiceAccount { is_stolen: args.now },
        Secret::Bootstrap => changes::Secret::Bootstrap,
        Secret::Ca => changes::Secret::Ca,
        Secret::DiskRecovery => changes::Secret::DiskRecovery,
    };
    change(&args.cluster, changes::Signer::OwnKey, context, async |cluster| match args.dry_run {
        true => preview::print(&cluster.preview().await?, context),
        false => cluster.rotate(secret).await,
    })
}
