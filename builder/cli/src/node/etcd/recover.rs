//! `slipway etcd recover`

use anyhow::{Result, ensure};
use fleet::recovery::{Recovery, Survivor};
use serde_json::json;

use super::super::confirm::confirm;
use super::super::target_args::TargetArgs;
use super::super::{print, runtime};
use crate::Context;
use crate::node::named::Named;

#[derive(Debug, clap::Args)]
#[command(after_help = "Name the surviving member. Default: the only member that is reachable.")]
pub struct Args {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let names = args.target.names();
    ensure!(names.len() <= 1, "only one member can stay: name it with --node");
    let (fleet, runtime) = (args.target.fleet(context)?, runtime()?);
    let recovery = Recovery::new(&fleet);
    let survivor = runtime.block_on(recovery.survivor(names.first().map(String::as_str)))?;
    let Survivor { machine, lost } = &survivor;
    let (name, others) = (&machine.name, lost.join(", "));
    let risk = format!(
        "{name} becomes the only member of etcd, and drops {others}.\n\
         Writes that {name} has not received are lost.\n\
         If the others still run and are only cut off, there will be two clusters.\n\
         Keep them switched off, until they have blank disks."
    );
    confirm(&risk, args.yes)?;
    runtime.block_on(recovery.recover(&survivor))?;
    if context.json {
        return print::json(json!({ "recovered": name, "dropped": lost }));
    }
    print::line(format_args!(
        "{name} is the only member of etcd. Boot {others} with blank disks, or remove them from cluster.toml and apply"
    ))
}
