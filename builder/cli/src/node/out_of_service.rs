//! `slipway out-of-service`

use anyhow::{Context as _, Result};
use fleet::rollout::out_of_service;
use serde_json::json;

use super::confirm::confirm;
use super::target_args::OneArgs;
use super::{print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: OneArgs,
    /// Do not ask whether the machine is really off
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let (selected, runtime) = (args.target.target()?, runtime()?);
    let name = selected.load()?.machines.pop().context("no machine is selected")?.name;
    let fleet = selected.fleet(context)?;
    let pods = runtime.block_on(out_of_service::check(&fleet, &name))?;
    let list: String = pods.iter().map(|pod| format!("\n  {pod}")).collect();
    let risk = "If it only lacks its network, two copies of a pod may damage the same data";
    confirm(
        &format!("Make sure that {name} is off. {risk}. Kubernetes deletes {} pods:{list}", pods.len()),
        args.yes,
    )?;
    runtime.block_on(out_of_service::declare(&fleet, &name))?;
    if context.json {
        return print::json(json!({ "machine": name, "outcome": "out of service", "pods": pods }));
    }
    print::line(format_args!("{name}: out of service until it returns; {} pods are deleted", pods.len()))
}
