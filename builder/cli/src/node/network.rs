//! `slipway network`: links, addresses, routes, resolvers and the DHCP lease in one table.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::Network;

use super::named::Named;
use super::show::{self, bytes};
use super::style::Severity;
use super::table::Cell;
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let request = ApiRequest::new(Verb::Network);
    show::table::<Network>(&args.target, context, &request, &["KIND", "NAME", "STATE", "DETAILS"], rows)
}

fn rows(network: &Network) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for link in &network.links {
        let severity = if link.state == "down" { Severity::Faint } else { Severity::Good };
        let mac = link.mac.as_deref().unwrap_or("no MAC");
        let traffic = format!("{} in, {} out", bytes(link.received_bytes), bytes(link.sent_bytes));
        let lost = format!("{} errors, {} drops", link.errors, link.drops);
        let details = format!("{}  {mac}, MTU {}, {traffic}, {lost}", link.addresses.join(" "), link.mtu);
        rows.push(vec![
            "link".into(),
            link.name.as_str().into(),
            Cell::new(link.state.as_str(), severity),
            details.into(),
        ]);
    }
    for route in &network.routes {
        let via = route.gateway.as_ref().map(|gateway| format!("via {gateway} ")).unwrap_or_default();
        let details = format!("{via}on {}, metric {}", route.link, route.metric);
        rows.push(vec!["route".into(), route.destination.as_str().into(), "".into(), details.into()]);
    }
    for (kind, servers) in [("resolver", &network.resolvers), ("time server", &network.time_servers)] {
        rows.extend(servers.iter().map(|server| vec![kind.into(), server.as_str().into()]));
    }
    if let Some(lease) = &network.lease {
        let server = lease.server.as_deref().unwrap_or("unknown server");
        let life = lease.lifetime_seconds.map(|seconds| format!(" for {seconds} s")).unwrap_or_default();
        let when = lease.obtained.as_ref().map(|when| format!(" at {when}")).unwrap_or_default();
        rows.push(vec![
            "lease".into(),
            lease.address.as_str().into(),
            "".into(),
            format!("from {server}{when}{life}").into(),
        ]);
    }
    rows
}
