//! Checks that a cluster enforces NetworkPolicies.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use machine_config::host::url_host;
use serde_json::json;

use crate::cluster::Cluster;
use crate::wait::{self, TIMEOUT};

/// Longer than a refused connection takes to be repeated.
pub const SHORT: Duration = Duration::from_secs(30);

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
pub fn refused(outcome: Result<String>) -> Result<()> {
    match outcome {
        Ok(answer) => bail!("the answer is {answer:?}"),
        Err(error) if format!("{error:#}").contains("Get \"http://") => Ok(()),
        Err(error) => Err(error),
    }
}
