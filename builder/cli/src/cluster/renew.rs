//! `slipway cluster renew`: certificates and tokens that machines cannot renew by themselves.

use anyhow::Result;
use fleet::changes::Signer;

use super::{ClusterArgs, change};
use crate::Context;
use crate::node::preview;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only show the order in which machines would change, and which ones would be skipped
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    // Only a named key replaces the signer: the default one may be a new computer's own.
    let signer = if args.cluster.key.is_some() { Signer::Any } else { Signer::OwnKey };
    change(&args.cluster, signer, context, async |cluster| match args.dry_run {
        true => preview::print(&cluster.preview().await?, context),
        false => cluster.renew().await,
    })
}
