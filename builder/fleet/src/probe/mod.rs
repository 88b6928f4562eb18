//! Checks the paths of `docs/reference/ports.md` between the machines of a cluster.

mod diagnosis;
mod plan;

use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, stream};
use machine_config::machine::Cluster;
use machine_config::{Part, PlainConfig};
use node_api::Verb;
use node_api::inspect::{Check, ProbeRequest, ProbeResult, Probes};
use node_api::limits::CHECKS_MAX;
use node_api::reply::{Config, Network};
use progress::{Amount, Outcome, Progress};
use serde::Serialize;

use self::plan::Planned;
use crate::node::{ApiRequest, Connection, Machine, Target, fan_out};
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
    let replies = fan_out::send::<Network>(target, &ApiRequest::new(Verb::Network)).all().await;
    let (mut silent, mut answering) = (Vec::new(), Vec::new());
    for (machine, reply) in replies.into_iter().filter(|(machine, _)| machine.address.is_ok()) {
        match reply {
            Ok(network) => answering.push((machine, network)),
            Err(error) => silent.push((machine.name, format!("{error:#}"))),
        }
    }
    let mut cluster = whole_cluster(target, answering.iter().map(|(machine, _)| machine)).await?;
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

/// Only control planes know all workers.
async fn whole_cluster(target: &Target, answering: impl Iterator<Item = &Machine>) -> Result<Cluster> {
    let mut known: Option<Cluster> = None;
    for machine in answering {
        let config: Config = ask(target, machine, Verb::Config).await?;
        let PlainConfig { header, cluster, .. } =
            PlainConfig::parse(&config.text).context("reading the machines' config")?;
        if cluster.workers.is_empty()
            || cluster.with_part(Part::ControlPlane).any(|it| it.name == header.machine)
        {
            known = Some(cluster);
            break;
        }
        let known = known.get_or_insert_with(|| cluster.clone());
        known.machines.retain(|it| it.name != header.machine);
        known.machines.extend(cluster.machine(&header.machine).filter(|_| header.pool.is_none()).cloned());
        known.pools.extend(cluster.pools);
    }
    let mut cluster = known.context("no machine answers: read their consoles")?;
    for member in target.pools.iter().flat_map(|pools| pools.members()) {
        let found = cluster.pool_of(&member.name).zip(member.name.parse().ok()).zip(member.address);
        cluster.machines.extend(found.map(|((pool, name), address)| pool.member(name, address.into())));
    }
    Ok(cluster)
}

pub(crate) async fn run(target: &Target, machine: &Machine, checks: Vec<Check>) -> Result<Vec<ProbeResult>> {
    let (mut connection, mut results) = (Connection::open(target, machine).await?, Vec::new());
    for checks in checks.chunks(CHECKS_MAX) {
        let request = ApiRequest::new(Verb::Probe).with_body(&ProbeRequest { checks: checks.to_vec() })?;
        results.extend(connection.document::<Probes>(&request).await?.results);
    }
    Ok(results)
}
