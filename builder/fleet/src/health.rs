//! Checks that a whole cluster works: its machines, etcd, the Kubernetes API, the Nodes and DNS.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures_util::{StreamExt as _, stream};
use hyper::StatusCode;
use kube::objects::{List, Node};
use machine_config::machine::Cluster;
use machine_config::{Part, PlainConfig};
use node_api::Verb;
use node_api::health::{STEADY_FOR, Streak};
use node_api::inspect::Check;
use node_api::reply::{Config, Etcd, Services};
use progress::{Amount, Outcome, Progress};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::kubernetes::Kubernetes;
use crate::node::client::has_status;
use crate::node::{Machine, Target};
use crate::probe;
use crate::rollout::Fleet;
use crate::rollout::fleet::ask;

const POLL: Duration = Duration::from_secs(2);
const MACHINES_AT_ONCE: usize = 32;
const NODE_PARTS: [Part; 2] = [Part::ControlPlane, Part::Worker];

#[derive(Debug, Serialize)]
pub struct Report {
    pub healthy: bool,
    pub checks: Vec<CheckResult>,
    /// How often the services of all machines have started.
    #[serde(skip)]
    starts: u32,
}

#[derive(Debug, Serialize)]
pub struct CheckResult {
    pub name: &'static str,
    pub healthy: bool,
    pub detail: String,
}

/// Checks the cluster once.
pub async fn check(fleet: &Fleet) -> Report {
    let mut fleet = fleet.clone();
    // A lab may run only some of the machines.
    fleet.target.machines.retain(|machine| machine.address.is_ok());
    // With a client, `observe` would wait for the Kubernetes API.
    let client = fleet.api.take();
    let api = || client.as_ref().context("the cluster's directory has no kubeconfig for this identity");
    let starts = Cell::new(0);
    let outcomes = tokio::join!(
        machines(&fleet, &starts),
        etcd(&fleet),
        async { api()?.text("/readyz").await.map(|_| "ready".to_owned()) },
        async { nodes(&fleet, api()?).await },
        dns(&fleet),
    );
    let names = ["machines", "etcd", "api", "nodes", "dns"];
    let checks =
        Vec::from_iter(names.into_iter().zip(<[_; 5]>::from(outcomes)).map(|(name, outcome)| CheckResult {
            name,
            healthy: outcome.is_ok(),
            detail: outcome.unwrap_or_else(|error| format!("{error:#}")),
        }));
    Report { healthy: checks.iter().all(|check| check.healthy), checks, starts: starts.get() }
}

/// Waits until all checks have passed and no service has restarted for [`STEADY_FOR`]. After `limit`, the first failed
/// check or restart ends the wait.
pub async fn wait(fleet: &Fleet, limit: Duration) -> Report {
    until_steady(async || check(fleet).await, limit, &fleet.progress).await
}

async fn until_steady(check: impl AsyncFn() -> Report, limit: Duration, progress: &Progress) -> Report {
    let task = progress.task("wait", "for a healthy cluster", Amount::Unknown);
    let (started, mut streak, mut was_healthy) = (Instant::now(), Streak::default(), false);
    loop {
        let mut report = check().await;
        let steady = streak.note(started.elapsed(), [(report.starts, report.healthy)]);
        let has_restarted = was_healthy && steady == Some(Duration::ZERO);
        was_healthy = report.healthy;
        if has_restarted && let Some(machines) = report.checks.first_mut() {
            (report.healthy, machines.healthy) = (false, false);
            machines.detail = "a service has restarted (see: slipway events)".to_owned();
        }
        match report.checks.iter().find(|check| !check.healthy) {
            Some(_) if started.elapsed() >= limit => return report,
            Some(failed) => task.message(&format!("{}: {}", failed.name, failed.detail)),
            None if steady >= Some(STEADY_FOR) => {
                task.finish(Outcome::Done(String::new()));
                return report;
            }
            None => task.message("checking that the cluster stays healthy"),
        }
        sleep(POLL).await;
    }
}

async fn machines(fleet: &Fleet, starts: &Cell<u32>) -> Result<String> {
    let observed = fleet.observe(None).await?;
    let check = async |machine: &Machine| {
        let found = observed.iter().find(|it| it.name == machine.name).context("it was not observed")?;
        found.system.as_ref().map_err(|problem| anyhow!("{problem}"))?;
        // A machine's status omits the services that an operator has stopped.
        let services = ask::<Services>(&fleet.target, machine, Verb::Services).await?.services;
        let wanted = services.iter().filter(|it| it.wanted);
        starts.update(|sum| wanted.fold(sum, |sum, it| sum.wrapping_add(it.starts)));
        let stopped =
            Vec::from_iter(services.into_iter().filter(|it| it.milestone && !it.wanted).map(|it| it.name));
        ensure!(stopped.is_empty(), "stopped services: {}", stopped.join(", "));
        Ok(())
    };
    summarise(on_each(&fleet.target, check).await, "up")
}

async fn etcd(fleet: &Fleet) -> Result<String> {
    let members = fleet.with_parts(&[Part::Etcd]);
    let check = async |machine: &Machine| {
        let member =
            ask::<Etcd>(&members, machine, Verb::Etcd).await?.member.context("etcd does not answer")?;
        ensure!(member.has_leader, "etcd has no quorum");
        ensure!(!member.is_learner, "the member is still joining");
        ensure!(member.alarms.is_empty(), "{}", member.alarms.join("; "));
        Ok(())
    };
    summarise(on_each(&members, check).await, "have a leader")
}

async fn nodes(fleet: &Fleet, api: &Kubernetes) -> Result<String> {
    let nodes = api.read_once::<List<Node>>("/api/v1/nodes").await?.items;
    let check = async |machine: &Machine| {
        let node = nodes.iter().find(|node| node.metadata.name == machine.name);
        node.context("the machine has no Node")?.check_ready().map_err(anyhow::Error::msg)
    };
    summarise(on_each(&fleet.with_parts(&NODE_PARTS), check).await, "Ready")
}

async fn dns(fleet: &Fleet) -> Result<String> {
    let workers = fleet.with_parts(&[Part::Worker]);
    ensure!(!workers.machines.is_empty(), "CoreDNS needs a worker, and the cluster has none");
    let check = async |machine: &Machine| {
        let config: Config = ask(&workers, machine, Verb::Config).await?;
        let cluster = PlainConfig::parse(&config.text).context("reading the machine's config")?.cluster;
        dns_answers(&workers, machine, &cluster).await
    };
    summarise(on_each(&workers, check).await, "workers reach CoreDNS")
}

pub(crate) async fn dns_answers(target: &Target, machine: &Machine, cluster: &Cluster) -> Result<()> {
    let (host, name) =
        (cluster.dns_service_address().to_string(), format!("kubernetes.default.svc.{}", cluster.domain));
    let query = Check::Lookup { name: name.clone(), server: host.clone() };
    let results = match probe::run(target, machine, vec![query]).await {
        // Versions before 0.4.0 can only connect. The Service leads to pods that pass their readiness probe.
        Err(error) if has_status(&error, StatusCode::BAD_REQUEST) => {
            probe::run(target, machine, vec![Check::Tcp { host, port: 53 }]).await
        }
        results => results,
    };
    match results?.pop().context("the probe has no result")? {
        result if result.fault.is_some() => bail!("asking CoreDNS for {name}: {}", result.text),
        _ => Ok(()),
    }
}

async fn on_each(target: &Target, check: impl AsyncFn(&Machine) -> Result<()>) -> Vec<(String, Result<()>)> {
    let named = async |machine: &Machine| (machine.name.clone(), check(machine).await);
    stream::iter(&target.machines).map(named).buffered(MACHINES_AT_ONCE).collect().await
}

fn summarise(outcomes: Vec<(String, Result<()>)>, state: &str) -> Result<String> {
    let count = outcomes.len();
    ensure!(count > 0, "there is no machine to check");
    let problems = Vec::from_iter(
        outcomes.into_iter().filter_map(|(name, outcome)| Some(format!("{name}: {:#}", outcome.err()?))),
    );
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(format!("{count} of {count} {state}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cluster_without_machines_or_a_kubeconfig_fails_every_check() {
        let report = check(&Fleet::simulated(Vec::new())).await;
        assert!(!report.healthy && report.checks.iter().all(|check| !check.healthy), "{report:?}");
    }

    /// Waits for a cluster that passes every check. `starts` gets the seconds since the first one.
    async fn wait_with(starts: fn(u32) -> u32) -> (bool, u64) {
        let begun = Instant::now();
        let check = async || Report {
            healthy: true,
            checks: vec![CheckResult { name: "machines", healthy: true, detail: String::new() }],
            starts: starts(begun.elapsed().as_secs().try_into().unwrap()),
        };
        let report = until_steady(check, Duration::from_secs(60), &Progress::silent()).await;
        (report.healthy, begun.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_between_two_checks_extends_the_wait_and_a_restart_loop_fails_it() {
        assert_eq!(wait_with(|_| 1).await, (true, 10));
        assert_eq!(wait_with(|seconds| u32::from(seconds > 7)).await, (true, 18));
        assert_eq!(wait_with(|seconds| seconds / 8).await, (false, 64));
    }
}
