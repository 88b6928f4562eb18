//! Checks the paths of `docs/ports.md` between the machines of a cluster.

mod diagnosis;
mod plan;

use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, stream};
use machine_config::PlainConfig;
use node_api::Verb;
use node_api::inspect::{Check, ProbeRequest, ProbeResult, Probes};
use node_api::limits::CHECKS_MAX;
use node_api::reply::{Config, Network};
use progress::{Amount, Outcome, Progress};
use serde::Serialize;

use self::plan::Planned;
use crate::node::{ApiRequest, CONNECT_TIMEOUT, Connection, Machine, Target, fan_out};
use crate::rollout::fleet::ask;

/// Machines that probe at the same time. All of them ping the servers.
const MACHINES_AT_ONCE: usize = 32;

#[derive(Debug, Serialize)]
pub struct Report {
    /// A line for each fault.
    pub problems: Vec<String>,
    pub checks: Vec<Observation>,
}

#[derive(Debug, Clone, Serialize)]
pub struct Observation {
    pub from: String,
    #[serde(flatten)]
    pub planned: Planned,
    #[serde(flatten)]
    pub result: ProbeResult,
}

pub async fn all(target: &Target, progress: &Progress) -> Result<Report> {
    let replies =
        fan_out::send::<Network>(target, &ApiRequest::new(Verb::Network), CONNECT_TIMEOUT).all().await;
    let (mut silent, mut answering) = (Vec::new(), Vec::new());
    for (machine, reply) in replies.into_iter().filter(|(machine, _)| machine.address.is_ok()) {
        match reply {
            Ok(network) => answering.push((machine, network)),
            Err(error) => silent.push((machine.name, format!("{error:#}"))),
        }
    }
    let (first, _) = answering.first().context("no machine answers: read their consoles")?;
    let config: Config = ask(target, first, Verb::Config).await?;
    let mut cluster = PlainConfig::parse(&config.text).context("reading the machines' config")?.cluster;
    cluster.machines.retain(|it| target.find(it.name.as_str()).is_ok_and(|found| found.address.is_ok()));
    let networks = answering.iter().map(|(machine, network)| (machine.name.as_str(), network)).collect();
    let task = progress.task("probe", "between all machines", Amount::Steps(answering.len() as u64));
    let probe = async |machine: &Machine| {
        let planned = plan::checks(&cluster, &machine.name, &networks);
        let results = run(target, machine, planned.iter().map(|it| it.check.clone()).collect()).await;
        task.advance(1);
        (machine.name.clone(), planned, results)
    };
    let outcomes = stream::iter(answering.iter().map(|(machine, _)| probe(machine)));
    let mut checks = Vec::new();
    for (from, planned, results) in outcomes.buffered(MACHINES_AT_ONCE).collect::<Vec<_>>().await {
        let observe = |(planned, result)| Observation { from: from.clone(), planned, result };
        match results {
            Ok(results) => checks.extend(planned.into_iter().zip(results).map(observe)),
            Err(error) => silent.push((from, format!("{error:#}"))),
        }
    }
    task.finish(Outcome::Done(String::new()));
    let mut problems: Vec<String> =
        silent.iter().map(|(name, why)| format!("{name} cannot be asked: {why}")).collect();
    problems.extend(diagnosis::problems(&checks));
    problems.extend(diagnosis::virtual_address(&cluster, &networks).filter(|_| silent.is_empty()));
    Ok(Report { problems, checks })
}

async fn run(target: &Target, machine: &Machine, checks: Vec<Check>) -> Result<Vec<ProbeResult>> {
    let (mut connection, mut results) =
        (Connection::open(target, machine, CONNECT_TIMEOUT).await?, Vec::new());
    for checks in checks.chunks(CHECKS_MAX) {
        let request = ApiRequest::new(Verb::Probe).with_body(&ProbeRequest { checks: checks.to_vec() })?;
        results.extend(connection.document::<Probes>(&request).await?.results);
    }
    Ok(results)
}
