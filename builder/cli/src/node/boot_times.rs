//! `slipway boot-times`: milestones of the last boot and the start of each service, in order.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::{Boot, ServiceBoot};

use super::named::Named;
use super::services::state;
use super::show;
use super::style::Severity;
use super::table::Cell;
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

/// The durations follow each other: dependencies, exec, readiness. CHAIN numbers the critical chain.
const HEAD: [&str; 7] = ["AT", "WHAT", "STATE", "WAITING", "EXECUTING", "STARTING", "CHAIN"];

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    show::table::<Boot>(&args.target, context, &ApiRequest::new(Verb::Boot), &HEAD, rows)
}

fn rows(boot: &Boot) -> Vec<Vec<Cell>> {
    let mark = |at: u64, name: &str| (at, vec![at_text(at).into(), Cell::new(name, Severity::Busy)]);
    let mut rows: Vec<(u64, Vec<Cell>)> =
        boot.marks.iter().map(|each| mark(each.at_ms, &each.name)).collect();
    let link = |service: &ServiceBoot| boot.critical_chain.iter().position(|name| *name == service.name);
    rows.extend(boot.services.iter().map(|each| service(each, link(each))));
    rows.sort_by_key(|(at, _)| *at);
    rows.into_iter().map(|(_, cells)| cells).collect()
}

/// Services that are not ready come last.
fn service(service: &ServiceBoot, link: Option<usize>) -> (u64, Vec<Cell>) {
    let stamps = service.stamps;
    let between = |from: Option<u64>, to: Option<u64>| match (from, to) {
        (Some(from), Some(to)) => format!("{} ms", to.saturating_sub(from)),
        _ => String::new(),
    };
    let cells = vec![
        stamps.ready_ms.map(at_text).unwrap_or_default().into(),
        service.name.as_str().into(),
        state(service.state, true),
        between(stamps.wanted_ms, stamps.started_ms).into(),
        between(stamps.started_ms, stamps.executed_ms).into(),
        between(stamps.executed_ms, stamps.ready_ms).into(),
        link.map(|link| (link + 1).to_string()).unwrap_or_default().into(),
    ];
    (stamps.ready_ms.unwrap_or(u64::MAX), cells)
}

fn at_text(ms: u64) -> String {
    format!("{:>4}.{:03} s", ms / 1000, ms % 1000)
}

#[cfg(test)]
mod tests {
    use node_api::reply::{BootMark, Stamps, State};

    use super::*;

    #[test]
    fn rows_are_in_order_and_services_that_are_not_ready_come_last() {
        let service = |name: &str, ready_ms: Option<u64>| ServiceBoot {
            name: name.to_owned(),
            milestone: true,
            state: State::Ready,
            stamps: Stamps { started_ms: Some(100), ready_ms, ..Stamps::default() },
        };
        let boot = Boot {
            id: String::new(),
            began: String::new(),
            marks: vec![BootMark { name: "up".to_owned(), at_ms: 900 }],
            services: vec![service("late", None), service("etcd", Some(500)), service("pki", Some(400))],
            critical_chain: vec!["pki".to_owned(), "etcd".to_owned()],
        };
        let rows = rows(&boot);
        let order: Vec<&Cell> = rows.iter().map(|cells| &cells[1]).collect();
        assert_eq!(order, [&"pki".into(), &"etcd".into(), &Cell::new("up", Severity::Busy), &"late".into()]);
        let links: Vec<Option<Cell>> = rows.iter().map(|cells| cells.get(6).cloned()).collect();
        assert_eq!(links, [Some("1"), Some("2"), None, Some("")].map(|text| text.map(Cell::from)));
    }
}
