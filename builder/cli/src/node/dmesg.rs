//! `slipway dmesg`: the kernel's log, with the filters of `slipway logs`.

use anyhow::Result;
use node_api::Verb;

use super::logs::Filter;
use super::named::Named;
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    args.filter.print(Verb::Dmesg, None, &args.target, context)
}
