//! `slipway audit-log`

use anyhow::Result;
use fleet::node::ApiRequest;
use jiff::Timestamp;
use node_api::Verb;
use node_api::reply::{AuditEntry, AuditLog};

use super::named::Named;
use super::show;
use super::style::Severity;
use super::table::Cell;
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show only the last N entries of each machine. Default: all
    #[arg(long, value_name = "N")]
    tail: Option<usize>,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

const HEAD: [&str; 6] = ["TIME", "CLIENT", "FROM", "REQUEST", "OUTCOME", "DETAILS"];

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let request = ApiRequest::new(Verb::AuditLog);
    let skipped = |log: &AuditLog| args.tail.map_or(0, |tail| log.entries.len().saturating_sub(tail));
    if context.json {
        let shorten = |log: &mut AuditLog| drop(log.entries.drain(..skipped(log)));
        return show::json(&args.target.load()?, &request, shorten);
    }
    show::table(&args.target, context, &request, &HEAD, |log: &AuditLog| {
        log.entries.iter().skip(skipped(log)).map(row).chain(gap(log)).collect()
    })
}

fn gap(log: &AuditLog) -> Option<Vec<Cell>> {
    let outcome = Cell::new(format!("{} lines are missing", log.unwritten), Severity::Bad);
    let row = vec!["".into(), "".into(), "".into(), "".into(), outcome, "slipway logs apid has them".into()];
    (log.unwritten > 0).then_some(row)
}

fn row(AuditEntry { time, client, role, address, request, details, outcome, .. }: &AuditEntry) -> Vec<Cell> {
    vec![
        time.parse::<Timestamp>().map_or_else(|_| time.clone(), |time| format!("{time:.0}")).into(),
        format!("{client} ({})", role.map_or("no role", |role| role.as_str())).into(),
        address.into(),
        request.trim_start_matches("/v1/").into(),
        match outcome.as_deref() {
            Some("ok") => "ok".into(),
            Some(error) => Cell::new(error, Severity::Bad),
            None => Cell::new("unknown", Severity::Busy),
        },
        details.into(),
    ]
}
