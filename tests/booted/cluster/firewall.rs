//! The firewall of each role.

use anyhow::{Context, Result, ensure};
use e2e::firewall::scan;
use libtest_mimic::Trial;
use machine_config::families::Family;

use super::{Shared, on_cluster};

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Shared) -> Result<()>| {
        Trial::test(format!("cluster::firewall::{name}"), move || on_cluster(test))
    };
    vec![
        trial("the_firewall_lets_pods_reach_their_node", own_kubelet),
        trial("the_firewall_opens_only_documented_ports", |shared| scan(&shared.cluster, Family::V4)),
    ]
}

fn own_kubelet(shared: &Shared) -> Result<()> {
    let url = "https://10.77.0.13:10250/healthz";
    let outcome = shared.cluster.kubectl(&["exec", "echo", "--", "/http-echo", "get", url]);
    // The pod does not know the CA, but the kubelet has answered.
    let error = format!("{:#}", outcome.err().context("the pod trusts the kubelet's certificate")?);
    ensure!(error.contains("certificate"), "{error}");
    Ok(())
}
