//! `slipway certs`: when certificates expire, on machines and in the cluster's directory.

use anyhow::Result;
use fleet::node::ApiRequest;
use jiff::Timestamp;
use node_api::Verb;
use node_api::reply::{Certificate, Certificates};

use super::named::Named;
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

const HEAD: [&str; 4] = ["CERTIFICATE", "DAYS LEFT", "EXPIRES", "RENEWED BY"];
const WARN_DAYS: i64 = 30;

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let now = Timestamp::now();
    show::table::<Certificates>(&args.target, context, &ApiRequest::new(Verb::Certificates), &HEAD, |reply| {
        let mut certificates: Vec<&Certificate> = reply.certificates.iter().collect();
        certificates.sort_by_key(|certificate| &certificate.expires);
        certificates.into_iter().map(|certificate| row(certificate, now)).collect()
    })
}

fn row(certificate: &Certificate, now: Timestamp) -> Vec<Cell> {
    let expires = certificate.expires.parse::<Timestamp>().ok();
    let days = expires.map(|expires| expires.duration_since(now).as_hours() / 24);
    let severity = match days {
        Some(days) if days < WARN_DAYS && !certificate.renews_itself => Severity::Bad,
        _ => Severity::Normal,
    };
    vec![
        certificate.name.as_str().into(),
        Cell::new(days.map_or_else(String::new, |days| days.to_string()), severity),
        certificate.expires.as_str().into(),
        if certificate.renews_itself { "the machine" } else { "slipway cluster renew" }.into(),
    ]
}
