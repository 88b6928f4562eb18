//! `slipway processes`: processes and their services.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::{Process, Processes};

use super::named::Named;
use super::show::{self, bytes, duration};
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Include kernel threads
    #[arg(short, long)]
    kernel: bool,
    /// Service to show. Default: all
    #[arg(long)]
    service: Option<String>,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

const HEAD: [&str; 8] = ["PID", "PARENT", "USER", "S", "SERVICE", "MEMORY", "CPU", "COMMAND"];

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let is_shown = |process: &&Process| {
        (args.kernel || !process.command.is_empty())
            && (args.service.is_none() || process.service == args.service)
    };
    show::table::<Processes>(&args.target, context, &ApiRequest::new(Verb::Processes), &HEAD, |reply| {
        let row = |process: &Process| {
            let command = if process.command.is_empty() {
                format!("[{}]", process.name)
            } else {
                process.command.clone()
            };
            vec![
                process.pid.to_string().into(),
                process.parent.to_string().into(),
                process.user.to_string().into(),
                process.state.as_str().into(),
                process.service.as_deref().unwrap_or_default().into(),
                bytes(process.resident_bytes).into(),
                duration(process.cpu_ms).into(),
                command.into(),
            ]
        };
        reply.processes.iter().filter(is_shown).map(row).collect()
    })
}
