//! NetworkPolicies of pods.

use std::net::Ipv6Addr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use e2e::cluster::Cluster;
use e2e::wait;
use libtest_mimic::Trial;
use machine_config::host::url_host;
use serde_json::json;

use crate::cluster::{Shared, TIMEOUT, on_cluster};

/// Longer than a refused connection takes to be repeated.
const SHORT: Duration = Duration::from_secs(30);

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Shared) -> Result<()>| {
        Trial::test(format!("policies::{name}"), move || on_cluster(test))
    };
    vec![
        trial("a_policy_allows_only_the_pods_that_it_names", |shared| ingress(&shared.cluster)),
        trial("a_policy_applies_from_the_first_packet_of_a_pod_also_after_a_power_cut", first_packet),
    ]
}

pub fn ingress(cluster: &Cluster) -> Result<()> {
    ingress_within(cluster, SHORT)
}

pub fn ingress_within(cluster: &Cluster, timeout: Duration) -> Result<()> {
    let ask = || cluster.kubectl(&["exec", "client", "--", "/http-echo", "get", "http://echo/"]);
    // Other tests restart machines.
    wait::until("the client reaches the Service", TIMEOUT, ask)?;
    let service = cluster.get(&["service", "echo"])?;
    let url = format!(
        "http://{}/",
        url_host(service["spec"]["clusterIP"].as_str().context("the Service has no address")?)
    );
    // A failed lookup must not count as a refusal.
    let ask = || cluster.kubectl(&["exec", "client", "--", "/http-echo", "get", &url]);
    let latency = || cluster.kubectl(&["exec", "client", "--", "/http-echo", "time", &url]);
    print!("without a policy: {}", latency()?);
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": { "name": "echo" },
        "spec": {
            "podSelector": { "matchLabels": { "app": "echo" } },
            "ingress": [{ "from": [{ "podSelector": { "matchLabels": { "friend": "yes" } } }] }],
        },
    });
    cluster.apply(&policy.to_string())?;
    wait::until("the policy refuses the client", timeout, || (0..2).try_for_each(|_| refused(ask())))?;
    cluster.kubectl(&["label", "pod", "client", "friend=yes"])?;
    wait::until("the policy allows the client", timeout, ask)?;
    print!("with a policy: {}", latency()?);
    cluster.kubectl(&["delete", "networkpolicy", "echo"])?;
    cluster.kubectl(&["label", "pod", "client", "friend-"]).map(drop)
}

/// The error must be that of the request, and not of `kubectl exec`.
fn refused(outcome: Result<String>) -> Result<()> {
    match outcome {
        Ok(answer) => bail!("the answer is {answer:?}"),
        Err(error) if format!("{error:#}").contains("Get \"http://") => Ok(()),
        Err(error) => Err(error),
    }
}

/// Needs the image `storage:1`.
pub fn sidecar(cluster: &Cluster) -> Result<()> {
    cluster.apply(include_str!("sidecar.yaml"))?;
    let guarded = cluster.pod_ready("guarded", TIMEOUT)?;
    cluster.pod_ready("stranger", TIMEOUT)?;
    let address = guarded["status"]["podIP"].as_str().context("the pod has no address")?;
    let ask = |pod: &[&str], host: &str| {
        cluster.kubectl(
            &[&["exec"], pod, &["--", "/http-echo", "get", &format!("http://{host}:8080/")]].concat(),
        )
    };
    wait::until("the friend reaches the named port", SHORT, || ask(&["friend"], address))?;

    let addresses = cluster.kubectl(&["exec", "guarded", "--", "/usr/bin/cat", "/proc/net/if_inet6"])?;
    let digits = addresses.split_whitespace().find(|word| word.starts_with("fe80"));
    let digits = digits.with_context(|| format!("the pod has no link-local address: {addresses}"))?;
    let link_local = format!("[{}%25eth0]", Ipv6Addr::from(u128::from_str_radix(digits, 16)?));
    ask(&["guarded", "--container=sidecar"], &link_local)?;
    for host in [address, &link_local] {
        refused(ask(&["stranger"], host)).with_context(|| format!("the stranger asks {host}"))?;
    }
    cluster.kubectl(&["delete", "pod", "guarded", "friend", "stranger"]).map(drop)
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
