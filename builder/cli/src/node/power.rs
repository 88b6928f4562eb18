//! `slipway reboot` and `slipway shutdown`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use fleet::node::ApiRequest;
use fleet::rollout::reboot::reboot;
use fleet::rollout::{Failure, Goal, Guard, Report};
use node_api::Verb;
use node_api::reply::Accepted;
use node_api::request::EndRequest;
use serde_json::{Value, json};

use super::force::ForceArg;
use super::show::{self, duration};
use super::style::Severity;
use super::table::Cell;
use super::target_args::ChangeArgs;
use super::{preview, print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Reason for the machines' logs
    #[arg(long)]
    reason: Option<String>,
    /// Kill services instead of stopping them
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    force: ForceArg,
    #[command(flatten)]
    target: ChangeArgs,
}

#[derive(Debug, clap::Args)]
pub struct RebootArgs {
    /// Reboot this number of workers at a time, with --all
    #[arg(long, value_name = "N", default_value_t = 1, requires = "all")]
    parallel: usize,
    /// Reboot only machines that have been up for at least this time, with --all. Continues an interrupted command
    #[arg(long, value_name = "HOURS", requires = "all")]
    up_for: Option<f64>,
    /// Only print the order of the machines, with --all
    #[arg(long, requires = "all")]
    dry_run: bool,
    #[command(flatten)]
    end: Args,
}

impl Args {
    fn request(&self) -> EndRequest {
        EndRequest { reason: self.reason.clone(), now: self.now }
    }
}

/// All machines at once, and without waiting for them.
pub(super) fn run(args: &Args, verb: Verb, context: &Context) -> Result<()> {
    let selected = args.target.target()?;
    if !args.target.is_all() && args.force.guard() == Guard::Quorum {
        runtime()?.block_on(selected.fleet(context)?.refuse_needed(&selected.names()))?;
    }
    let request = ApiRequest::new(verb).with_body(&args.request())?;
    show::table::<Accepted>(selected, context, &request, &["OUTCOME"], |accepted| {
        let outcome = if accepted.changes { "shutting down" } else { "already shutting down" };
        vec![vec![Cell::new(outcome, Severity::Good)]]
    })
}

/// With `--all`, one machine after another, so that the cluster keeps working.
pub(super) fn run_reboot(args: &RebootArgs, context: &Context) -> Result<()> {
    if !args.end.target.is_all() {
        return run(&args.end, Verb::Reboot, context);
    }
    let (mut fleet, runtime) = (args.end.target.target()?.fleet(context)?, runtime()?);
    let shortest =
        args.up_for.map_or(Duration::ZERO, |hours| Duration::from_secs_f64(hours.clamp(0.0, 1e6) * 3600.0));
    let names: BTreeSet<String> = runtime.block_on(async {
        fleet.check_api().await;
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
    let end = args.end.request();
    let change = async |machine: &_| reboot(&fleet, machine, &end).await.map_err(Failure::Stop);
    let outcome = runtime.block_on(fleet.roll_out(&goal, change, &mut report));
    if context.json {
        let machine = |(name, took): &(String, Duration)| json!({ "machine": name, "reply": { "changes": true }, "seconds": took.as_secs_f64() });
        print::line(report.done.iter().map(machine).collect::<Value>())?;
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
