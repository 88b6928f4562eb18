//! `slipway etcd defrag` and `slipway etcd move-leader`.

use anyhow::{Context as _, Result, bail, ensure};
use fleet::node::ApiRequest;
use fleet::rollout::defragment::{Defragmented, defragment};
use fleet::rollout::{Failure, Goal, Report};
use node_api::Verb;
use node_api::reply::Etcd;
use serde_json::{Value, json};

use super::super::target_args::TargetArgs;
use super::super::{print, runtime};
use super::{ask, members};
use crate::Context;
use crate::node::named::Named;

#[derive(Debug, clap::Args)]
pub struct DefragArgs {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

#[derive(Debug, clap::Args)]
pub struct MoveLeaderArgs {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn defrag(args: &DefragArgs, context: &Context) -> Result<()> {
    let names =
        members(args.target.load()?, context)?.machines.into_iter().map(|machine| machine.name).collect();
    let mut fleet = args.target.fleet(context)?;
    // A full etcd has no lock.
    fleet.api = None;
    let goal = Goal::Once(names, 1);
    let mut report = Report::default();
    let change = async |machine: &_| defragment(&fleet, machine).await.map_err(Failure::Stop);
    runtime()?.block_on(fleet.roll_out(&goal, change, &mut report))?;
    if context.json {
        let member = |(name, done): &(String, Defragmented)| json!({ "machine": name, "before_bytes": done.bytes_before, "after_bytes": done.bytes_after });
        print::json(report.done.iter().map(member).collect::<Value>())?;
    }
    if let Some((name, error)) = report.failed.first() {
        bail!("defragmenting {name}: {error:#}");
    }
    // The last member clears the alarms of all.
    let alarms = report.done.last().map(|(_, last)| last.alarms.join("; ")).unwrap_or_default();
    ensure!(alarms.is_empty(), "the alarm is still on: {alarms}");
    let mut left_out = goal.left_out(&report.machines);
    left_out.extend(report.postponed.into_iter().map(|postponed| postponed.to_string()));
    ensure!(left_out.is_empty(), "some members were left out:\n  {}", left_out.join("\n  "));
    Ok(())
}

pub(super) fn move_leader(args: &MoveLeaderArgs, context: &Context) -> Result<()> {
    let target = members(args.target.load()?, context)?;
    let [machine] = target.machines.as_slice() else { bail!("name the new leader with --node MACHINE") };
    let request = ApiRequest::new(Verb::EtcdLead);
    let _: Etcd = runtime()?
        .block_on(ask(&target, machine, &request))
        .with_context(|| format!("making {} the leader", machine.name))?;
    if context.json {
        return print::json(json!({ "leader": machine.name }));
    }
    print::line(format_args!("{} is the leader", machine.name))
}
