//! `slipway health`: checks a whole cluster, for scripts.

use std::time::Duration;

use anyhow::Result;
use fleet::health;

use super::target_args::ClusterArgs;
use super::{power, print, runtime};
use crate::Context;
use crate::context::Exit;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Wait until all checks have passed and no service has restarted for ten seconds. Give up after TIME. Default:
    /// 10m
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "10m", value_parser = power::time)]
    wait: Option<Duration>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let (fleet, runtime) = (args.cluster.select(Vec::new()).fleet(context)?, runtime()?);
    let report = match args.wait {
        Some(limit) => runtime.block_on(health::wait(&fleet, limit)),
        None => runtime.block_on(health::check(&fleet)),
    };
    if context.json {
        print::json(serde_json::to_value(&report)?)?;
    } else {
        for check in &report.checks {
            let state = if check.healthy { "ok" } else { "FAILED" };
            print::line(format_args!("{:<9} {state:<7} {}", check.name, check.detail))?;
        }
    }
    if report.healthy { Ok(()) } else { Err(Exit(1).into()) }
}
