//! `slipway mounts`: mounted file systems and their free space.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::{Mount, Mounts};

use super::named::Named;
use super::show::{self, bytes};
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

const HEAD: [&str; 6] = ["TARGET", "SOURCE", "TYPE", "SIZE", "AVAILABLE", "OPTIONS"];

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let row = |mount: &Mount| {
        let size = |size: Option<u64>| size.map(bytes).unwrap_or_default();
        vec![
            mount.target.as_str().into(),
            mount.source.as_str().into(),
            mount.kind.as_str().into(),
            size(mount.size_bytes).into(),
            size(mount.available_bytes).into(),
            mount.options.as_str().into(),
        ]
    };
    show::table::<Mounts>(&args.target, context, &ApiRequest::new(Verb::Mounts), &HEAD, |reply| {
        reply.mounts.iter().map(row).collect()
    })
}
