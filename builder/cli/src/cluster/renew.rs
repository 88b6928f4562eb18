//! `slipway cluster renew`: certificates and tokens that machines cannot renew by themselves.

use anyhow::Result;
use fleet::changes::Cluster;

use super::{ClusterArgs, change_with};
use crate::Context;
use crate::node::preview;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only show the order of the machines, and which ones could not take part now
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let ClusterArgs { directory, key } = &args.cluster;
    change_with(
        &args.cluster,
        context,
        // Only a named key replaces the signer: the default one may be a new computer's own.
        |around| match key {
            Some(key) => Cluster::load_for_new_key(directory, key, around),
            None => Cluster::load(directory, None, around),
        },
        async |cluster| match args.dry_run {
            true => preview::print(&cluster.preview().await?, context),
            false => cluster.renew().await,
        },
    )
}
