//! `slipway rollback`

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fleet::rollout::rollback::Rollback;
use fleet::rollout::{Fleet, Report, upgrade};
use serde_json::json;

use super::confirm::confirm;
use super::force::ForceArg;
use super::named::Named;
use super::target_args::ChangeArgs;
use super::upgrade::report;
use super::{preview, print, runtime};
use crate::Context;

/// Of each kind.
const NAMES_MAX: usize = 10;

#[derive(Debug, clap::Args)]
#[command(after_help = "With --all, --force neither drains machines nor waits until they are healthy.")]
pub struct Args {
    /// Only show the order of the machines, and which data would be lost. Requires --all
    #[arg(long)]
    dry_run: bool,
    /// Snapshot to restore when rolling back a minor version of Kubernetes. Requires --all. Default: the snapshot
    /// that the upgrade saved in the cluster directory
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Do not ask before a snapshot is restored
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    force: ForceArg,
    #[command(flatten)]
    target: Named<ChangeArgs>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let (selected, runtime) = (args.target.target()?, runtime()?);
    let mut fleet = selected.fleet(context)?;
    if args.target.is_all() {
        return all(args, &fleet, context);
    }
    ensure!(
        !args.dry_run && args.snapshot.is_none(),
        "--dry-run and --snapshot are for the whole cluster: use --all"
    );
    for machine in &selected.load()?.machines {
        let version = runtime.block_on(async {
            fleet.check_permission(node_api::Verb::UpgradeRollback)?;
            upgrade::check_rollback(&fleet, machine).await?;
            fleet.require_api(args.force.guard()).await?;
            fleet.change_one(machine, args.force.guard(), upgrade::roll_back(&fleet, machine)).await
        });
        let version = version.with_context(|| format!("rolling back {}", machine.name))?;
        report(machine, &format!("runs version {version}"), context)?;
    }
    Ok(())
}

fn all(args: &Args, fleet: &Fleet, context: &Context) -> Result<()> {
    let (directory, runtime) = (args.target.target()?.directory()?, runtime()?);
    let rollback =
        runtime.block_on(Rollback::plan(fleet, &directory, args.snapshot.as_deref(), args.force.guard()))?;
    if let Some((_, time)) = &rollback.restore {
        let mut loss = format!(
            "Kubernetes goes back by a minor version, with its snapshot of {time:.0}. All later changes of its objects are \
             lost. The data in volumes does not go back."
        );
        for (kind, names) in runtime.block_on(rollback.newer_objects())? {
            let shown = names[..names.len().min(NAMES_MAX)].join(", ");
            write!(loss, "\n  new {kind} ({}): {shown}", names.len())?;
        }
        if args.dry_run || args.yes {
            context.progress.note(&loss);
        }
        confirm(&loss, args.dry_run || args.yes)?;
    }
    if args.dry_run {
        return preview::print(&runtime.block_on(rollback.preview())?, context);
    }
    let mut done = Report::default();
    let outcome = runtime.block_on(rollback.run(&mut done));
    for (name, version) in &done.done {
        report(fleet.target.find(name)?, &format!("runs version {version}"), context)?;
    }
    outcome?;
    let restored = rollback.restore.as_ref().map(|(checked, _)| &checked.backup.path);
    match (context.json, restored) {
        (true, _) => print::json(json!({ "rolled-back": done.done.len(), "restored": restored })),
        (false, Some(path)) => print::line(format_args!("restored {}", path.display())),
        (false, None) => print::line("no machine runs a version of the last upgrade any more"),
    }
}
