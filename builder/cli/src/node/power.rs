//! `slipway reboot` and `slipway shutdown`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use fleet::node::ApiRequest;
use fleet::rollout::reboot::reboot;
use fleet::rollout::shutdown::Shutdown;
use fleet::rollout::stopping::Stopped;
use fleet::rollout::{Failure, Goal, Guard, Report};
use jiff::SignedDuration;
use node_api::Verb;
use node_api::reply::Accepted;
use node_api::request::EndRequest;
use serde_json::{Value, json};

use super::force::ForceArg;
use super::named::{MACHINES, Named};
use super::show::{self, duration};
use super::style::Severity;
use super::table::Cell;
use super::target_args::ChangeArgs;
use super::{Failed, preview, print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Reason to record in the machines' logs
    #[arg(long)]
    reason: Option<String>,
    /// Kill services instead of stopping them
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    force: ForceArg,
    #[command(flatten)]
    target: Named<ChangeArgs>,
}

#[derive(Debug, clap::Args)]
pub struct RebootArgs {
    /// Number of workers to reboot at the same time. Requires --all
    #[arg(long, value_name = "N", default_value_t = 1, requires = "all")]
    parallel: usize,
    /// Reboot only machines with at least this uptime, for example to resume an interrupted rolling reboot. Requires
    /// --all
    #[arg(long, value_name = "HOURS", requires = "all")]
    up_for: Option<f64>,
    /// Only show the order in which machines would reboot. Requires --all
    #[arg(long, requires = "all")]
    dry_run: bool,
    /// Do a full reboot through the firmware, even if the cluster has `kexec = true`
    #[arg(long)]
    firmware: bool,
    #[command(flatten)]
    end: Args,
}

#[derive(Debug, clap::Args)]
pub struct ShutdownArgs {
    /// Finish within this time, such as 120s or 5m, for example when running on a UPS. Does not wait for the cluster
    /// lock, and kills services that stop too slowly. Requires --all
    #[arg(long, value_name = "TIME", conflicts_with_all = ["node", MACHINES, "now"], value_parser = time)]
    within: Option<Duration>,
    #[command(flatten)]
    end: Args,
}

pub(super) fn time(text: &str) -> Result<Duration, &'static str> {
    let time = machine_config::span::parse(text).or_else(|| text.parse().ok().map(SignedDuration::from_secs));
    let time = time.filter(|time| (10..=86_400).contains(&time.as_secs()));
    time.map(|time| time.unsigned_abs()).ok_or("expected a time from 10s to 24h, such as 120s")
}

impl Args {
    fn request(&self) -> EndRequest {
        EndRequest { reason: self.reason.clone(), now: self.now, firmware: false }
    }
}

/// All machines at once, and without waiting for them.
fn run(args: &Args, verb: Verb, end: &EndRequest, context: &Context) -> Result<()> {
    let selected = args.target.target()?;
    if !args.target.is_all() && args.force.guard() == Guard::Quorum {
        runtime()?.block_on(selected.fleet(context)?.refuse_needed(&selected.names()))?;
    }
    let request = ApiRequest::new(verb).with_body(end)?;
    show::table::<Accepted>(selected, context, &request, &["OUTCOME"], |accepted| {
        let outcome = if accepted.changes { "shutting down" } else { "already shutting down" };
        vec![vec![Cell::new(outcome, Severity::Good)]]
    })
}

pub(super) fn run_shutdown(
    ShutdownArgs { within, end: args }: &ShutdownArgs,
    context: &Context,
) -> Result<()> {
    if !args.target.is_all() || args.now {
        return run(args, Verb::Shutdown, &args.request(), context);
    }
    let selected = args.target.target()?;
    let mut fleet = selected.fleet(context)?;
    let replies = runtime()?.block_on(async {
        if within.is_none() && args.force.guard() == Guard::Quorum {
            fleet.check_api().await;
            fleet.check_lock().await?;
        }
        let shutdown = Shutdown::new(&fleet, args.request(), *within);
        shutdown.save_snapshot(&selected.directory()?).await;
        shutdown.run(Verb::Shutdown).await
    })?;
    if context.json {
        return show::json_of(&replies, &fleet.target);
    }
    for (machine, reply) in &replies {
        let outcome = reply.as_ref().map_or_else(|error| format!("{error:#}"), Stopped::describe);
        print::line(format_args!("{}: {outcome}", machine.name))?;
    }
    Failed::check(show::failures(&replies), &fleet.target)
}

/// With `--all`, one machine after another, so that the cluster keeps working.
pub(super) fn run_reboot(args: &RebootArgs, context: &Context) -> Result<()> {
    let end = EndRequest { firmware: args.firmware, ..args.end.request() };
    if !args.end.target.is_all() {
        // clap waives `requires = "all"` when machines are named, because they conflict with --all.
        ensure!(
            !args.dry_run && args.up_for.is_none(),
            "--dry-run and --up-for are for the whole cluster: use --all"
        );
        if args.parallel != 1 {
            tracing::warn!("--parallel has no effect without --all: the named machines reboot at once");
        }
        return run(&args.end, Verb::Reboot, &end, context);
    }
    let (mut fleet, runtime) = (args.end.target.target()?.fleet(context)?, runtime()?);
    let shortest =
        args.up_for.map_or(Duration::ZERO, |hours| Duration::from_secs_f64(hours.clamp(0.0, 1e6) * 3600.0));
    let names: BTreeSet<String> = runtime.block_on(async {
        if !args.dry_run {
            fleet.check_permission(Verb::Reboot)?;
        }
        fleet.require_api(args.end.force.guard()).await?;
        let machines = fleet.observe(None).await?;
        let is_due = |uptime: Option<Duration>| uptime.is_none_or(|uptime| uptime >= shortest);
        anyhow::Ok(
            machines
                .into_iter()
                .filter(|machine| is_due(machine.uptime))
                .map(|machine| machine.name)
                .collect(),
        )
    })?;
    let goal = Goal::Once(names.clone(), args.parallel);
    if args.dry_run {
        return preview::print(&runtime.block_on(fleet.preview(&goal))?, context);
    }
    let mut report = Report::default();
    let change = async |machine: &_| reboot(&fleet, machine, &end).await.map_err(Failure::Stop);
    let outcome = runtime.block_on(fleet.roll_out(&goal, change, &mut report));
    if context.json {
        let machine = |(name, took): &(String, Duration)| json!({ "machine": name, "reply": { "changes": true }, "seconds": took.as_secs_f64() });
        print::json(report.done.iter().map(machine).collect::<Value>())?;
    } else {
        for (name, took) in &report.done {
            let took = duration(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
            print::line(format_args!("{name}: has rebooted in {took}"))?;
        }
    }
    outcome?;
    let mut problems: Vec<String> =
        report.failed.iter().map(|(name, error)| format!("{name}: {error:#}")).collect();
    problems.extend(report.postponed.iter().map(ToString::to_string));
    problems.extend(goal.left_out(&report.machines));
    if !problems.is_empty() {
        bail!("some machines have not rebooted:\n  {}", problems.join("\n  "));
    }
    ensure!(report.done.len() == names.len(), "some machines have not rebooted");
    Ok(())
}
