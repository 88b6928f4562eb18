//! `slipway probe`

use std::cell::Cell as Flag;

use anyhow::{Result, bail, ensure};
use fleet::node::ApiRequest;
use machine_config::host::{split_port, url_host};
use node_api::Verb;
use node_api::inspect::{Check, ProbeRequest, Probes};
use serde_json::json;

use super::style::Severity;
use super::table::Cell;
use super::target_args::TargetArgs;
use super::{print, runtime, show};
use crate::Context;
use crate::context::Exit;

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Kind {
    /// Measure packet loss and round-trip time
    Ping,
    /// Trace the route to the host
    Route,
    /// Find the path MTU
    Mtu,
    /// Look the name up at each DNS server
    Dns,
    /// Connect to HOST:PORT
    Tcp,
    /// Connect to HOST or HOST:PORT, and verify its certificate
    Tls,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Check to run
    #[arg(required_unless_present = "all", requires = "host")]
    kind: Option<Kind>,
    /// A machine's name, a DNS name or an address
    #[arg(value_name = "HOST[:PORT]")]
    host: Option<String>,
    /// Check links, DNS, loss, delay, MTU and all needed ports between the machines
    #[arg(long, conflicts_with_all = ["kind", "node"])]
    all: bool,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let Some((kind, host)) = args.kind.zip(args.host.as_deref()) else { return all(&args.target, context) };
    let request =
        ApiRequest::new(Verb::Probe).with_body(&ProbeRequest { checks: vec![check(kind, host)?] })?;
    let failed = Flag::new(0);
    let count = |reply: &Probes| {
        failed.set(failed.get() + reply.results.iter().filter(|it| it.fault.is_some()).count())
    };
    match context.json {
        true => show::json(&args.target.load()?, &request, |reply| count(reply))?,
        false => show::table(&args.target, context, &request, &["RESULT"], |reply: &Probes| {
            count(reply);
            let severity = |is_bad| if is_bad { Severity::Bad } else { Severity::Good };
            reply.results.iter().map(|it| vec![Cell::new(&it.text, severity(it.fault.is_some()))]).collect()
        })?,
    }
    ensure!(failed.get() == 0, Exit(1));
    Ok(())
}

fn check(kind: Kind, text: &str) -> Result<Check> {
    // People paste URLs.
    let text = text.split_once("://").map_or(text, |(_, rest)| rest).split('/').next().unwrap_or_default();
    let (host, port) = split_port(text);
    let port = port
        .map(|port| port.parse::<u16>().map_err(|_| anyhow::anyhow!("{port:?} is no port")))
        .transpose()?;
    let host = host.to_owned();
    Ok(match (kind, port) {
        (Kind::Tcp, Some(port)) => Check::Tcp { host, port },
        (Kind::Tcp, None) => bail!("name the port, too: {}:PORT", url_host(host)),
        (Kind::Tls, port) => Check::Tls { host, port: port.unwrap_or(443) },
        (Kind::Ping, _) => Check::Ping { host },
        (Kind::Route, _) => Check::Route { host },
        (Kind::Mtu, _) => Check::Mtu { host },
        (Kind::Dns, _) => Check::Dns { name: Some(host) },
    })
}

fn all(args: &TargetArgs, context: &Context) -> Result<()> {
    let report = runtime()?.block_on(fleet::probe::all(&args.load_all()?, &context.progress))?;
    if context.json {
        print::json(json!(report))?;
    } else if report.problems.is_empty() {
        print::line(format_args!("all {} checks have passed", report.checks.len()))?;
    } else {
        report.problems.iter().try_for_each(|problem| print::line(problem.replace(char::is_control, " ")))?;
    }
    ensure!(report.problems.is_empty(), Exit(1));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_can_be_a_url() {
        let tls = |port| Check::Tls { host: "registry.example".to_owned(), port };
        assert_eq!(check(Kind::Tls, "https://registry.example/v2/").unwrap(), tls(443));
        assert_eq!(check(Kind::Tls, "registry.example:5000").unwrap(), tls(5000));
        assert!(check(Kind::Tcp, "a").is_err() && check(Kind::Tcp, "a:b").is_err());
    }
}
