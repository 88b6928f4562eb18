//! The same tests for a dual-stack cluster and for one without IPv4. Both use IPv6 wherever they can choose.

mod conversion;

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::application::Application;
use e2e::cluster::Cluster;
use e2e::connections::{self, Servers};
use e2e::echo::{self, get};
use e2e::failover::{machine_up, owner_among};
use e2e::image_load::loaded_image;
use e2e::outage::longest_gap;
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, firewall, metallb, metrics, policies, shared};
use libtest_mimic::Trial;
use machine_config::families::Family;
use machine_config::host::url_host;

const DUAL: &str = include_str!("cluster.toml");
/// Far above the usual gaps, and below the time for which a neighbour's old address is remembered.
const GAP_MAX: Duration = Duration::from_secs(15);

pub fn trials() -> Vec<Trial> {
    let all = |stack: &'static str| {
        let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
            Trial::test(format!("ipv6::{stack}::{name}"), move || shared::run(stack, || boot(stack), test))
        };
        [
            trial("pods_reach_services_names_and_the_outside", pods),
            trial("a_policy_allows_only_the_pods_that_it_names", policies::ingress),
            trial("probes_and_captures_work", probes),
            trial("workers_pull_from_a_registry", loaded_image),
            trial("the_virtual_address_moves_both_ways", virtual_address),
            trial("a_member_in_another_subnet_joins_by_slaac", member),
            trial("the_firewall_opens_only_documented_ports", |cluster| firewall::scan(cluster, Family::V6)),
            trial("an_address_of_metallb_leaves_a_lost_worker", metallb),
        ]
    };
    let conversion = shared::alone("ipv6::a_running_cluster_becomes_dual_stack_and_grows", conversion::run);
    // The pool test leaves a switched-off Node in the shared cluster. Pods on that Node never become ready.
    let lost_worker = shared::alone("ipv6::only::connections_avoid_a_lost_worker", lost_worker);
    ["dual", "only"].into_iter().flat_map(all).chain([lost_worker, conversion]).collect()
}

fn boot(stack: &str) -> Result<Cluster> {
    let mut description = DUAL.to_owned();
    for ipv4 in DUAL.split('"').filter(|text| stack == "only" && text.starts_with("10.")) {
        description = description.replace(&format!("\"{ipv4}\", "), "");
    }
    let cluster = Cluster::boot(&description)?;
    cluster.apply(&echo())?;
    Ok(cluster)
}

/// Its Service has an IPv6 address first.
fn echo() -> String {
    echo::PODS.replace("  selector:", "  ipFamilies: [IPv6]\n  ipFamilyPolicy: PreferDualStack\n  selector:")
}

/// Needs the pods of [`echo`].
fn pods(cluster: &Cluster) -> Result<()> {
    let (pod, service) = (cluster.pod_ready("echo", TIMEOUT)?, cluster.get(&["service", "echo"])?);
    let addresses: Vec<IpAddr> = serde_json::from_value(service["spec"]["clusterIPs"].clone())?;
    ensure!(pod["status"]["podIPs"].as_array().map(Vec::len) == Some(addresses.len()), "{}", pod["status"]);
    for host in addresses.iter().map(url_host).chain(["echo".to_owned()]) {
        get(cluster, &format!("http://{host}/?several-packets={}", "a".repeat(5000)))?;
    }
    let log = cluster.kubectl(&["logs", "echo"])?;
    ensure!(log.contains("[fd00:10:244:"), "the server has seen no IPv6 address of a pod");
    connections::check_rules(cluster, "w1")?;
    get(cluster, "http://[fd00:77::1]:5000/v2/").map(drop)
}

fn probes(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    for (kind, target, expected) in [
        ("ping", "fd00:77::15", "40 of 40"),
        ("route", "FD00:77:1::1", "via fe80::1"),
        ("mtu", "fd00:77::14", "1500 bytes"),
        ("tcp", "[fd00:77::100]:6443", "connected"),
        ("dns", "cp1", "fd00:77::1 says"),
    ] {
        let printed = client.text(&["probe", "--node", "w1", kind, target])?;
        ensure!(printed.contains(expected), "{printed}");
    }
    client.text(&["probe", "--all"])?;
    let directory = tempfile::tempdir()?;
    client.text(&[
        "capture",
        "--pod",
        "default/echo",
        "--seconds",
        "1",
        "--output",
        &directory.path().join("pod.pcap").to_string_lossy(),
    ])?;
    let metrics = metrics::scrape(cluster, "w1")?;
    ensure!(metrics.contains("slipway_clock_synchronised 1"), "the time server has not answered over IPv6");
    Ok(())
}

fn forward(cluster: &Cluster, target: &str) -> Result<SocketAddr> {
    Ok(cli::run(["lab", "forward", target, "--lab", cluster.lab()])?.trim().parse()?)
}

/// Any answer will do: the API server refuses plain HTTP with one.
fn answers(server: SocketAddr) -> Result<()> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    Ok(stream.read_exact(&mut [0; 4])?)
}

fn gap_during(server: SocketAddr, event: impl FnOnce() -> Result<()>) -> Result<Duration> {
    wait::until("the address answers", TIMEOUT, || answers(server))?;
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| longest_gap(&done, |_| answers(server)));
        let outcome =
            event().and_then(|()| wait::until("the address answers again", TIMEOUT, || answers(server)));
        done.store(true, Ordering::Relaxed);
        outcome.map(|()| client.join().unwrap_or(Duration::MAX))
    })
}

fn lose(cluster: &Cluster, machine: &str, server: SocketAddr) -> Result<()> {
    let gap = gap_during(server, || {
        cluster.power("kill", machine)?;
        cluster.wait_until_off(machine, TIMEOUT)
    });
    cluster.power("start", machine)?;
    let gap = gap?;
    println!("{machine} lost its power: no answers over IPv6 for {gap:.1?}");
    ensure!(gap < GAP_MAX, "no answers for {gap:?}");
    machine_up(cluster, machine)
}

fn virtual_address(cluster: &Cluster) -> Result<()> {
    let api = forward(cluster, "[fd00:77::100]:6443")?;
    (0..2).try_for_each(|_| lose(cluster, owner_among(cluster, &["lb1", "lb2"])?, api))
}

fn lost_worker() -> Result<()> {
    let cluster = &boot("only")?;
    let application = Application::start(|words| cli::command(words), cluster.lab(), 2)?;
    application.settle()?;
    let servers = Servers::start(&application, ["w1", "w2", "w2"])?;
    servers.client("connecting", "w2", "two")?;
    let [share] = servers.measure([("connecting", "two")], || cluster.power("kill", "w1"))?;
    cluster.power("start", "w1")?;
    println!("good and all attempts: {share:?}");
    ensure!(share.percent() >= 99.0, "{share:?}");
    machine_up(cluster, "w1")
}

fn member(cluster: &Cluster) -> Result<()> {
    let pool = format!("{}/web", cluster.lab());
    cli::run(["lab", "pool", &pool, "1"])?;
    pod_on_member(cluster)?;
    cli::run(["lab", "pool", &pool, "0"]).map(drop)
}

fn pod_on_member(cluster: &Cluster) -> Result<()> {
    let place = r#"--overrides={"spec":{"nodeSelector":{"slipway-pool":"web"}}}"#;
    cluster.kubectl(&["run", "far", "--image=slipway.local/http-echo:1", place])?;
    let pod = cluster.pod_ready("far", TIMEOUT)?;
    ensure!(pod["status"]["hostIPs"].to_string().contains(":5054:ff:fe4d:"), "{}", pod["status"]);
    let service = cluster.get(&["service", "echo"])?;
    let url =
        format!("http://[{}]/", service["spec"]["clusterIP"].as_str().context("the Service has no address")?);
    wait::until("the member's pod reaches the Service", TIMEOUT, || {
        cluster.kubectl(&["exec", "far", "--", "/http-echo", "get", &url])
    })
    .map(drop)
}

/// A server on each worker, behind an address of MetalLB.
fn expose(cluster: &Cluster, family: Family) -> Result<()> {
    cluster.apply(&include_str!("web.yaml").replace("FAMILY", &family.to_string()))?;
    cluster.kubectl(&["rollout", "status", "daemonset/web", "--timeout=5m"]).map(drop)
}

fn metallb(cluster: &Cluster) -> Result<()> {
    expose(cluster, Family::V6)?;
    let web = forward(cluster, "[fd00:77::240]:80")?;
    wait::until("the address answers", TIMEOUT, || metallb::get(web))?;
    lose(cluster, &metallb::announcer(cluster, web)?, web)
}
