//! `slipway upgrade`

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use cluster::directory::read_plan;
use fleet::node::{ApiRequest, Machine};
use fleet::rollout::upgrade::MachineUpgrade;
use fleet::rollout::window::Window;
use fleet::rollout::{Fleet, Guard};
use images::bundle::Bundle;
use node_api::Verb;
use node_api::reply::{Upgrade, UpgradePhase};
use serde_json::json;

use super::force::ForceArg;
use super::show::{self, bytes};
use super::style::Severity;
use super::table::Cell;
use super::target_args::ChangeArgs;
use super::upgrade_build::BuildArgs;
use super::{print, runtime, upgrade_all};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Updates, made by `slipway build ROLE --artifact update`: one per role and architecture
    #[arg(value_name = "BUNDLE", required_unless_present_any = ["status", "build"])]
    bundles: Vec<PathBuf>,
    /// Only check whether the machines accept the update. With --all, print their order
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Number of workers to upgrade at the same time. Requires --all
    #[arg(long, value_name = "N", default_value_t = 1, requires = "all")]
    pub(super) parallel: usize,
    /// Run unattended, and start upgrading machines only during this maintenance window, such as 'Sat 02:00-05:00
    /// UTC'. Refuses to upgrade an unhealthy cluster, or to install a new minor version or a version that failed
    /// before
    #[arg(long, requires = "all", conflicts_with = "status")]
    pub(super) window: Option<Window>,
    /// Show the version of each machine, and how its last upgrade ended
    #[arg(long, conflicts_with_all = ["bundles", "dry_run"])]
    status: bool,
    #[command(flatten)]
    force: ForceArg,
    #[command(flatten)]
    pub(super) building: BuildArgs,
    #[command(flatten)]
    target: ChangeArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    if args.status {
        return status(args, context);
    }
    if args.parallel != 1 && !args.target.is_all() {
        tracing::warn!("--parallel has no effect without --all: the named machines upgrade one at a time");
    }
    let bundles = args.bundles.iter().map(|path| Bundle::open(path)).collect::<Result<Vec<_>>>()?;
    // Some operators have only credentials.
    if let Ok(plan) = args.target.reading().directory().and_then(|it| read_plan(&it, &context.catalog()?)) {
        for (path, bundle) in args.bundles.iter().zip(&bundles) {
            plan.check_version(path, bundle.header().kubernetes.as_deref())?;
        }
    }
    if args.target.is_all() {
        ensure!(
            args.force.guard() == Guard::Quorum,
            "--force is only for single machines: name them with --node"
        );
        return upgrade_all::run(bundles, args, args.target.target()?, context);
    }
    let selected = args.target.target()?;
    // clap does not enforce `requires` beside an option that conflicts with the required one.
    let needs_all = args.window.is_some() || args.building.build || args.building.rehearse;
    ensure!(!needs_all, "--window, --build and --rehearse are for the whole cluster: use --all");
    let mut fleet = selected.fleet(context)?;
    for name in selected.names() {
        let machine = fleet.target.find(&name)?.clone();
        let bundle = runtime()?.block_on(fleet::rollout::upgrade::select(&fleet, &machine, &bundles))?;
        let outcome = match args.dry_run {
            true => runtime()?.block_on(check(MachineUpgrade { fleet: &fleet, machine: &machine, bundle })),
            false => runtime()?.block_on(self::upgrade(&mut fleet, &machine, bundle, args.force.guard())),
        };
        report(&machine, &outcome.with_context(|| format!("upgrading {name}"))?, context)?;
    }
    Ok(())
}

pub(super) fn report(machine: &Machine, outcome: &str, context: &Context) -> Result<()> {
    if context.json {
        return print::json(json!({ "machine": machine.name, "outcome": outcome }));
    }
    print::line(format_args!("{}: {outcome}", machine.name))
}

async fn check(upgrade: MachineUpgrade<'_>) -> Result<String> {
    let version = &upgrade.bundle.header().version;
    Ok(match upgrade.check().await? {
        None => format!("runs version {version} already"),
        Some(missing) => {
            format!("accepts version {version}, and needs {} of it", bytes(missing.bytes()))
        }
    })
}

async fn upgrade(fleet: &mut Fleet, machine: &Machine, bundle: &Bundle, guard: Guard) -> Result<String> {
    fleet.require_api(guard).await?;
    let upgrade = MachineUpgrade { fleet, machine, bundle };
    Ok(format!("runs version {}", fleet.change_one(machine, guard, upgrade.run()).await?.to))
}

fn status(args: &Args, context: &Context) -> Result<()> {
    let request = ApiRequest::new(Verb::Upgrade);
    show::table::<Upgrade>(args.target.reading(), context, &request, &["VERSION", "UPGRADE"], rows)
}

/// The version and the last upgrade, then the log of a failed boot.
fn rows(upgrade: &Upgrade) -> Vec<Vec<Cell>> {
    let update = upgrade.update.as_ref().map(|update| update.version.as_str()).unwrap_or_default();
    let reason = upgrade.reason.as_deref().unwrap_or_default();
    let last = match upgrade.phase {
        UpgradePhase::None => reason.into(),
        UpgradePhase::Written => {
            Cell::new(format!("version {update} is written, not booted"), Severity::Busy)
        }
        UpgradePhase::Trial => Cell::new("on trial", Severity::Busy),
        UpgradePhase::Good => Cell::new("good", Severity::Good),
        UpgradePhase::Failed => Cell::new(format!("version {update} has failed: {reason}"), Severity::Bad),
    };
    let log = upgrade.log.iter().map(|line| vec!["".into(), line.as_str().into()]);
    std::iter::once(vec![upgrade.version.as_str().into(), last]).chain(log).collect()
}

#[cfg(test)]
mod tests {
    use node_api::reply::UpdateName;

    use super::*;

    #[test]
    fn a_failed_upgrade_is_shown_with_its_reason_and_log() {
        let upgrade = Upgrade {
            arch: None,
            version: "1".to_owned(),
            generation: Some(1),
            phase: UpgradePhase::Failed,
            update: Some(UpdateName { version: "2".to_owned(), generation: 2 }),
            reason: Some("it crashed".to_owned()),
            log: vec!["Kernel panic".to_owned()],
        };
        let rows = rows(&upgrade);
        assert_eq!(rows.len(), 2);
        assert_eq!(rows[0][1], Cell::new("version 2 has failed: it crashed", Severity::Bad));
        assert_eq!(rows[1][1], Cell::from("Kernel panic"));
    }
}
