//! `slipway etcd restore`

use std::io::{IsTerminal as _, stdin};
use std::path::PathBuf;

use anyhow::{Result, ensure};
use fleet::recovery::{Backup, Recovery, Restored, keys_in};
use jiff::Timestamp;
use serde_json::json;

use super::super::confirm::confirm;
use super::super::target_args::TargetArgs;
use super::super::{print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Snapshot from `slipway etcd snapshot`
    file: PathBuf,
    /// Do not ask for confirmation. Without this option, a snapshot of unknown origin is refused unless you confirm
    /// it at a terminal
    #[arg(long)]
    yes: bool,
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
    let (backup, keys) = (Backup::read(&args.file)?, keys_in(&args.target.directory()?));
    let (recovery, runtime) = (Recovery::new(&fleet), runtime()?);
    let checked = runtime.block_on(recovery.check(backup, keys.as_ref()))?;
    context.progress.note(&checked.backup.describe(Timestamp::now()));
    let cluster = &fleet.target.cluster;
    let mut risk = format!(
        "All objects of {cluster} go back to that time, and newer pods stop. The data in volumes does not go back."
    );
    if !checked.is_own {
        risk += "
The snapshot has another CA than the cluster: it is of another cluster, or from before `rotate ca`. The \
                 cluster's own directory has the keys to check that.";
    }
    // Scripts restore the cluster's own snapshots without --yes.
    confirm(&risk, args.yes || checked.is_own && !stdin().is_terminal())?;
    let Restored { members, previous } = runtime.block_on(recovery.restore(&checked))?;
    if context.json {
        return print::json(
            json!({ "restored": members, "taken": checked.backup.taken, "previous": previous }),
        );
    }
    print::line(format_args!("restored {}; pods answer", members.join(", ")))
}
