//! NetworkPolicies of pods.

use anyhow::{Context, Result, ensure};
use e2e::cluster::Cluster;
use e2e::policies::ingress;
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;

use super::{Shared, on_cluster};

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Shared) -> Result<()>| {
        Trial::test(format!("cluster::policies::{name}"), move || on_cluster(test))
    };
    vec![
        trial("a_policy_allows_only_the_pods_that_it_names", |shared| ingress(&shared.cluster)),
        trial("a_policy_applies_from_the_first_packet_of_a_pod_also_after_a_power_cut", first_packet),
    ]
}

fn first_packet(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    let client = cluster.pod_ready("client", TIMEOUT)?;
    let address = client["status"]["podIP"].as_str().context("the client has no address")?;
    cluster.apply(&include_str!("policies.yaml").replace("CLIENT", address))?;
    both_have_asked(cluster, 0)?;
    let before = requests(cluster, "open")?;
    let starts = restarts(cluster)?;
    cluster.power("kill", "w1")?;
    cluster.power("start", "w1")?;
    both_have_asked(cluster, before)?;
    ensure!(restarts(cluster)? > starts, "the pod has not started again");
    cluster.kubectl(&["delete", "pod", "open", "closed"])?;
    cluster.kubectl(&["delete", "networkpolicy", "closed"])?;
    cluster.node_ready("w1", TIMEOUT).map(drop)
}

/// Waits until `open` has sent more than `before` requests and `closed` has given up one.
fn both_have_asked(cluster: &Cluster, before: usize) -> Result<()> {
    let starts = restarts(cluster)?;
    wait::until("both pods have tried to connect", TIMEOUT, || {
        ensure!(requests(cluster, "open")? > before, "the open pod has not reached the client");
        ensure!(restarts(cluster)? > starts, "the closed pod has not finished an attempt");
        Ok(())
    })?;
    let refused = requests(cluster, "closed")?;
    ensure!(refused == 0, "{refused} requests passed in spite of the policy");
    Ok(())
}

fn requests(cluster: &Cluster, from: &str) -> Result<usize> {
    Ok(cluster.kubectl(&["logs", "client"])?.matches(&format!("from={from}")).count())
}

fn restarts(cluster: &Cluster) -> Result<u64> {
    let pod = cluster.get(&["pod", "closed"])?;
    Ok(pod["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap_or_default())
}
