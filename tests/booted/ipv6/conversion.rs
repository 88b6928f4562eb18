//! Three machines and a pool's member get IPv6 and larger subnets, while clients work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::Cluster;
use e2e::echo::get;
use e2e::outage::{Proxy, longest_gap};
use e2e::process::Process;
use e2e::wait::{self, TIMEOUT};
use e2e::{changes, cli, descriptions};
use machine_config::families::Family;

use super::{GAP_MAX, answers, echo, expose, forward, pod_on_member, pods};

const WRITTEN: &str = "/api/v1/namespaces/default/configmaps/written";
const MORE: &str = r#"
[[pool]]
name = "web"
role = "worker"
subnet = ["10.77.0.128/26", "fd00:77::/64"]
max = 1

[addons.metallb]
addresses = ["10.77.0.240/32"]
"#;

pub fn run() -> Result<()> {
    let dual = descriptions::example("dual-stack")? + MORE;
    let mut ipv4 = dual.clone();
    for ipv6 in dual.split('"').filter(|text| text.starts_with("fd00")) {
        ipv4 = ipv4.replace(&format!(", \"{ipv6}\""), "");
    }
    let cluster = &Cluster::boot(&ipv4.replace("10.244.0.0/16", "10.244.0.0/22"))?;
    cli::run(["lab", "pool", &format!("{}/web", cluster.lab()), "1"])?;
    expose(cluster, Family::V4)?;
    cluster.kubectl(&["label", "nodes", "--all", "by=hand"])?;
    cluster.kubectl(&["create", "configmap", "written"])?;

    changes::describe(cluster, &dual.replace("[network]", "[network]\nmore-services = ['10.97.0.0/16']"))?;
    let refusal = changes::change(cluster, &["apply"]).err().context("apply has not asked")?.to_string();
    ensure!(refusal.contains("no way back") && refusal.contains("nothing was changed"), "{refusal}");
    let first = under_load(cluster, "until the first Node", || interrupt(cluster))?;
    // The worst moment for an interruption is too short to hit. The kubelet then creates a bare Node.
    cluster.power("kill", "web-1")?;
    cluster.kubectl(&["delete", "nodes", "--selector=slipway-pool"])?;
    cluster.power("start", "web-1")?;
    wait::until("the member has a new Node", TIMEOUT, || {
        cluster.kubectl(&["wait", "nodes", "--selector=slipway-pool", "--for=condition=Ready"])
    })?;
    let second = under_load(cluster, "the Nodes", || {
        changes::change(cluster, &["apply"]).map(|printed| print!("{printed}"))
    })?;
    check(cluster)?;
    ensure!(first.max(second) < GAP_MAX, "clients have waited too long");
    Ok(())
}

fn copies(cluster: &Cluster) -> Result<String> {
    cluster.kubectl(&[
        "get",
        "configmaps",
        "--namespace=kube-system",
        "--selector=slipway-node",
        "--output=name",
    ])
}

/// Kills the command after it has saved the first Node, which is that of the only plain worker.
fn interrupt(cluster: &Cluster) -> Result<()> {
    let mut apply = Process(cli::command(["cluster", "apply", "--yes"])?.arg(cluster.files()).spawn()?);
    while !copies(cluster).is_ok_and(|names| names.contains("node-web-")) {
        ensure!(apply.0.try_wait()?.is_none(), "apply has ended before the first Node");
        thread::sleep(Duration::from_secs(5));
    }
    Ok(apply.0.kill()?)
}

/// Each client asks twice a second. More would starve four nodes on two slow cores.
fn under_load(cluster: &Cluster, what: &str, change: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let (web, proxy) = (forward(cluster, "10.77.0.240:80")?, Proxy::start(cluster)?);
    let write = |n: u32| proxy.request("PATCH", WRITTEN, &format!(r#"{{"data":{{"n":"{n}"}}}}"#));
    wait::until("the API and the Service answer", TIMEOUT, || write(0).and(answers(web)))?;
    let is_due = |n: u32| n.is_multiple_of(5).then_some(n).context("not due");
    let (done, started) = (AtomicBool::new(false), Instant::now());
    thread::scope(|scope| {
        let api = scope.spawn(|| longest_gap(&done, |n| write(is_due(n)?)));
        let service = scope.spawn(|| longest_gap(&done, |n| is_due(n).and_then(|_| answers(web))));
        let outcome = change();
        done.store(true, Ordering::Relaxed);
        let [api, service] = [api, service].map(|client| client.join().unwrap_or(Duration::MAX));
        println!("{what}: {:.0?}; no writes for {api:.1?}, no Service for {service:.1?}", started.elapsed());
        outcome.map(|()| api.max(service))
    })
}

fn check(cluster: &Cluster) -> Result<()> {
    let nodes = cluster.get(&["nodes", "--selector=by=hand"])?;
    let nodes =
        nodes["items"].as_array().filter(|nodes| nodes.len() == 4).context("a Node has lost its label")?;
    for spec in nodes.iter().map(|node| &node["spec"]) {
        ensure!(spec["podCIDRs"][1].is_string() && spec["unschedulable"].is_null(), "{spec}");
    }
    ensure!(copies(cluster)?.is_empty(), "copies of Nodes are left");
    cluster.apply(&echo().replace("nodeName: w", "nodeName: s"))?;
    pods(cluster)?;
    pod_on_member(cluster)?;
    let api = forward(cluster, "[fd00:77::100]:6443")?;
    wait::until("the new VIP answers", TIMEOUT, || answers(api))?;

    cluster.kubectl(&["expose", "pod", "echo", "--name=more", "--cluster-ip=10.97.0.5"])?;
    get(cluster, "http://10.97.0.5:8080/")?;
    // The old subnet had room for four.
    cluster.apply(r#"{ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "fifth" } }"#)?;
    cluster.kubectl(&["wait", "node/fifth", "--for=jsonpath={.spec.podCIDR}"]).map(drop)
}
