//! `slipway cluster rotate`: replaces a secret while the cluster keeps running.

use anyhow::{Result, ensure};
use fleet::changes;

use super::{ClusterArgs, change};
use crate::Context;
use crate::node::preview;

#[derive(Debug, clap::Args)]
pub struct Args {
    secret: Secret,
    /// Drop the old key of service accounts at once, because it was stolen. For two minutes, pods may get errors
    #[arg(long)]
    now: bool,
    /// Only show the order of the machines, and which ones could not take part now
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
enum Secret {
    /// The key that encrypts Kubernetes Secrets in etcd. Takes three minutes. Old keys still decrypt, for snapshots
    Encryption,
    /// The key that signs the tokens of service accounts. Run it again after 25 hours, to drop the old key
    ServiceAccount,
    /// The tokens by which nodes join. Machines that are off keep theirs
    Bootstrap,
    /// All CAs, with every certificate. Run it again to drop the old ones, after other clients have the new ones
    Ca,
    /// The key that opens encrypted disks. Old keys stay in the secrets, for disks that are not attached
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
