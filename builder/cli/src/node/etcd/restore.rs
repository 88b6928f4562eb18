//! `slipway etcd restore`

use std::path::PathBuf;

use anyhow::{Result, ensure};
use fleet::recovery::{Recovery, snapshot};
use serde_json::json;

use super::super::target_args::TargetArgs;
use super::super::{print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Snapshot from `slipway etcd snapshot`
    file: PathBuf,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let fleet = args.target.fleet(context)?;
    // With other members, the old cluster would continue beside the restored one.
    ensure!(
        args.target.load()?.machines.len() == fleet.target.machines.len(),
        "a restore replaces the data of all members: leave --node out"
    );
    snapshot::open(&args.file)?;
    let recovery = Recovery::new(&fleet, args.target.connect_timeout());
    let names = runtime()?.block_on(recovery.restore(&args.file))?;
    if context.json {
        return print::line(json!({ "restored": names }));
    }
    print::line(format_args!(
        "restored {}; the previous data is the latest snapshot in slipway etcd status",
        names.join(", ")
    ))
}
