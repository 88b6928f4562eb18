//! Single failures of a highly available cluster while clients read and write.
//!
//! The tests have their own cluster, share it and run in order.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::{cli, wait};
use libtest_mimic::{Failed, Trial};

use crate::{life, rollouts, shared};

const TIMEOUT: Duration = Duration::from_secs(300);
const NODES: [&str; 5] = ["cp1", "cp2", "cp3", "w1", "w2"];
const BALANCERS: [&str; 2] = ["lb1", "lb2"];
/// Its end, which the examples have in common.
const VIRTUAL_ADDRESS: &str = ".0.100/32";
const CONFIG_MAP: &str = "/api/v1/namespaces/default/configmaps/gaps";

/// Pause between two requests of a client.
const INTERVAL: Duration = Duration::from_millis(100);
/// A request without an answer in this time has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long clients continue after a failure.
const OBSERVED: Duration = Duration::from_secs(20);
/// Requests may fail for this long. An API server without the local proxy loses etcd for 10 s.
pub const GAP_MAX: Duration = Duration::from_secs(9);
/// Two load balancers may have the virtual address until one hears the other's advertisement. These are sent every
/// 0.8 s; the rest is for a slow host.
const OVERLAP_MAX: Duration = Duration::from_millis(1500);

/// A pod that leaves a lost Node after a second, and not after five minutes.
const MOVING_POD: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: moving }
spec:
  selector: { matchLabels: { app: moving } }
  template:
    metadata: { labels: { app: moving } }
    spec:
      containers: [{ name: moving, image: slipway.local/http-echo:1, imagePullPolicy: Never }]
      tolerations:
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 1 }
"#;

fn on_cluster(test: fn(&Cluster) -> Result<()>) -> Result<(), Failed> {
    let boot = || {
        let description = include_str!("../../profiles/examples/ha.toml");
        Cluster::boot_with(description, &["--driver", &cli::driver(), "--timeout", "900"])
    };
    shared::run(module_path!(), boot, test)
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("ha::{name}"), move || on_cluster(test))
    };
    // For `cargo xtask test --full`: the gaps depend on the speed of the host.
    let slow = |name, test| trial(name, test).with_ignored_flag(true);
    vec![
        trial("nodes_are_ready_through_the_virtual_address", nodes_ready),
        trial("a_restart_of_haproxy_refuses_and_cuts_no_connection", haproxy_restarts),
        trial("keepalived_does_not_hear_itself", keepalived_is_quiet),
        trial("keepalived_listens_when_it_is_ready", keepalived_listens),
        slow("a_killed_keepalived_leaves_no_second_owner_of_the_address", keepalived_killed),
        slow("the_virtual_address_leaves_a_load_balancer_without_power", balancer_without_power),
        slow("only_one_load_balancer_has_the_address_after_its_cable_was_out", cable_out),
        slow("reads_and_writes_go_on_when_an_etcd_member_loses_power", member_without_power),
        slow("reads_and_writes_go_on_during_planned_reboots", planned_reboots),
        slow("changes_wait_for_a_lost_etcd_member", rollouts::lost_member),
        slow("reads_and_writes_go_on_while_all_machines_change", rollouts::all_machines),
        slow(
            "load_balancers_and_control_planes_leave_and_join_while_clients_read_and_write",
            changed_machines,
        ),
        slow("controllers_continue_on_another_control_plane", controllers_fail_over),
        slow("pods_of_a_lost_worker_run_on_another_one", lost_worker),
    ]
}

fn nodes_ready(cluster: &Cluster) -> Result<()> {
    for node in NODES {
        cluster.node_ready(node, TIMEOUT)?;
    }
    owner(cluster).map(drop)
}

fn owner(cluster: &Cluster) -> Result<&'static str> {
    owner_among(cluster, &BALANCERS)
}

/// The machine with the virtual address. Fails while there are several, or none.
pub fn owner_among<'a>(cluster: &Cluster, machines: &[&'a str]) -> Result<&'a str> {
    wait::until("one machine has the virtual address", TIMEOUT, || {
        let mut owners = Vec::new();
        for machine in machines {
            // One of them may be off.
            let reply = Client::admin(&cluster.files()).reply(machine, &["network"]);
            if reply.is_ok_and(|reply| reply.to_string().contains(VIRTUAL_ADDRESS)) {
                owners.push(*machine);
            }
        }
        match owners.as_slice() {
            [owner] => Ok(*owner),
            owners => anyhow::bail!("it is on {owners:?}"),
        }
    })
}

fn haproxy_restarts(cluster: &Cluster) -> Result<()> {
    let owner = owner(cluster)?;
    let client = Client::admin(&cluster.files());
    let watch = ["lab", "kubectl", cluster.lab(), "--", "get", "nodes", "--watch-only"];
    let mut watch = Process(cli::command(watch)?.stdout(Stdio::null()).spawn().context("starting a watch")?);
    let done = AtomicBool::new(false);
    let (requests, restarts) = std::thread::scope(|scope| {
        // Each kubectl opens a new connection.
        let requests = scope.spawn(|| -> Result<u32> {
            let mut count = 0;
            while !done.load(Ordering::Relaxed) {
                cluster.kubectl(&["get", "--raw", "/readyz"])?;
                count += 1;
            }
            Ok(count)
        });
        let restarts = (0..3).try_for_each(|_| {
            std::thread::sleep(Duration::from_secs(2));
            client.reply(owner, &["services", "restart", "haproxy"]).map(drop)
        });
        std::thread::sleep(Duration::from_secs(2));
        done.store(true, Ordering::Relaxed);
        (requests.join(), restarts)
    });
    restarts?;
    let count = requests.map_err(|_| anyhow::anyhow!("a client panicked"))??;
    ensure!(count > 3, "only {count} requests");
    ensure!(watch.0.try_wait().context("waiting for the watch")?.is_none(), "the watch has ended");
    Ok(())
}

/// It would log a warning with each advertisement, and push all other lines out of the log.
fn keepalived_is_quiet(cluster: &Cluster) -> Result<()> {
    let (owner, client) = (owner(cluster)?, Client::admin(&cluster.files()));
    let lines = |text| client.lines(owner, &["logs", "keepalived", "--grep", text]);
    ensure!(!lines("Entering MASTER STATE")?.is_empty(), "{owner} has no log of keepalived");
    let warnings = lines("with our IP address")?;
    ensure!(warnings.is_empty(), "{warnings:?}");
    Ok(())
}

fn keepalived_listens(cluster: &Cluster) -> Result<()> {
    let (owner, client) = (owner(cluster)?, Client::admin(&cluster.files()));
    let lines = client.lines(owner, &["logs", "keepalived", "--grep", "listens to its peers"])?;
    ensure!(!lines.is_empty(), "{owner} has not found keepalived's socket");
    Ok(())
}

fn keepalived_killed(cluster: &Cluster) -> Result<()> {
    let killed = owner(cluster)?;
    let gaps = Gaps::during(cluster, || {
        let client = Client::admin(&cluster.files());
        client.reply(killed, &["services", "signal", "keepalived", "kill"]).map(drop)
    })?;
    gaps.check("keepalived was killed")?;
    owner(cluster).map(drop)
}

fn balancer_without_power(cluster: &Cluster) -> Result<()> {
    let lost = owner(cluster)?;
    let gaps = Gaps::during(cluster, || cluster.power("kill", lost))?;
    let next = owner(cluster)?;
    ensure!(next != lost, "{lost} has no power");
    gaps.check("a load balancer lost its power")?;
    cluster.power("start", lost)?;
    machine_up(cluster, lost)?;
    ensure!(owner(cluster)? == next, "the address moved back");
    Ok(())
}

fn cable_out(cluster: &Cluster) -> Result<()> {
    let lost = owner(cluster)?;
    Gaps::during(cluster, || cluster.fault(lost, &["cut"]))?
        .check("a load balancer's cable was unplugged")?;
    ensure!(owner(cluster)? != lost, "{lost} has no network");
    let mut overlap = Duration::ZERO;
    let gaps = Gaps::during(cluster, || {
        cluster.fault(lost, &["--clear"])?;
        overlap = two_owners(cluster)?;
        Ok(())
    })?;
    gaps.check("the cable was plugged in again")?;
    println!("two load balancers had the address for {:.1} s", overlap.as_secs_f64());
    ensure!(overlap < OVERLAP_MAX, "two load balancers had the address for {overlap:?}");
    owner(cluster).map(drop)
}

/// How long from now on both load balancers have the virtual address.
fn two_owners(cluster: &Cluster) -> Result<Duration> {
    let client = Client::admin(&cluster.files());
    let (start, mut last) = (Instant::now(), Duration::ZERO);
    while start.elapsed() < 4 * OVERLAP_MAX {
        let asked = start.elapsed();
        let replies = client.results(&["network", "--node", &BALANCERS.join(",")])?;
        if replies.iter().all(|reply| reply.to_string().contains(VIRTUAL_ADDRESS)) {
            last = asked;
        }
    }
    Ok(last)
}

fn member_without_power(cluster: &Cluster) -> Result<()> {
    // The connections of API servers stay in the old process of their proxy, which makes no checks.
    for control_plane in ["cp1", "cp2", "cp3"] {
        Client::admin(&cluster.files()).reply(control_plane, &["services", "reload", "etcd-proxy"])?;
    }
    for member in ["etcd1", "etcd2"] {
        let gaps = Gaps::during(cluster, || cluster.power("kill", member))?;
        cluster.power("start", member)?;
        machine_up(cluster, member)?;
        gaps.check(&format!("{member} lost its power"))?;
    }
    Ok(())
}

fn planned_reboots(cluster: &Cluster) -> Result<()> {
    let members = Client::admin(&cluster.files()).results(&["etcd", "status"])?;
    let leader = members.iter().find(|member| member["reply"]["member"]["is_leader"] == true);
    let leader = leader.and_then(|member| member["machine"].as_str()).context("etcd has no leader")?;
    for (machine, role) in [
        (owner(cluster)?, "the load balancer with the virtual address"),
        (leader, "etcd's leader"),
        ("cp1", "a control plane"),
    ] {
        let gaps = Gaps::during(cluster, || cluster.power("reboot", machine))?;
        machine_up(cluster, machine)?;
        gaps.check(&format!("{role} rebooted"))?;
    }
    Ok(())
}

fn changed_machines(cluster: &Cluster) -> Result<()> {
    let plan = fs::read_to_string(cluster.files().join("cluster.toml")).context("reading cluster.toml")?;
    let with_address = owner(cluster)?;
    let without_address =
        BALANCERS.into_iter().find(|other| *other != with_address).context("one is left")?;
    let leave_and_join = |machine: &str| {
        let removed = Gaps::during(cluster, || life::remove(cluster, &plan, machine))?;
        let added = Gaps::during(cluster, || {
            life::add(cluster, &plan, machine)?;
            machine_up(cluster, machine)
        })?;
        removed.check(&format!("{machine} was removed"))?;
        added.check(&format!("{machine} was added"))
    };
    let client = Client::admin(&cluster.files());
    let elections = || client.lines(with_address, &["logs", "keepalived", "--grep", "Entering MASTER STATE"]);
    let before = elections()?;
    leave_and_join(without_address)?;
    ensure!(!before.is_empty() && elections()? == before, "{with_address} gave the address up");
    leave_and_join(with_address)?;
    leave_and_join("cp1")?;
    cluster.node_ready("cp1", TIMEOUT).map(drop)
}

fn controllers_fail_over(cluster: &Cluster) -> Result<()> {
    let controllers = ["kube-controller-manager", "kube-scheduler"];
    let lost = leader(cluster, controllers[0])?;
    cluster.power("kill", &lost)?;
    let killed = Instant::now();
    for controller in controllers {
        let next = wait::until(&format!("{controller} continues"), TIMEOUT, || {
            let leader = leader(cluster, controller)?;
            ensure!(leader != lost, "{lost} has no power, but still leads");
            Ok(leader)
        })?;
        println!("{controller} continues on {next} after {:.1} s", killed.elapsed().as_secs_f64());
    }
    cluster.power("start", &lost)?;
    machine_up(cluster, &lost)
}

/// The machine of the active scheduler or controller manager.
fn leader(cluster: &Cluster, controller: &str) -> Result<String> {
    let lease = cluster.get(&["lease", controller, "--namespace", "kube-system"])?;
    let holder = lease["spec"]["holderIdentity"].as_str().and_then(|holder| holder.split_once('_'));
    Ok(holder.with_context(|| format!("{controller} has no leader: {lease}"))?.0.to_owned())
}

fn lost_worker(cluster: &Cluster) -> Result<()> {
    cluster.apply(MOVING_POD)?;
    cluster.kubectl(&["rollout", "status", "deployment/moving", "--timeout=5m"])?;
    let node = || -> Result<String> {
        let pods = cluster.get(&["pods", "--selector", "app=moving"])?;
        let pods = pods["items"].as_array().into_iter().flatten();
        let mut nodes = pods.filter(|pod| {
            pod["metadata"]["deletionTimestamp"].is_null() && pod["status"]["phase"] == "Running"
        });
        let node = nodes.next().and_then(|pod| pod["spec"]["nodeName"].as_str());
        node.map(str::to_owned).context("no pod runs")
    };
    let lost = node()?;
    cluster.power("kill", &lost)?;
    let killed = Instant::now();
    let next = wait::until("the pod runs elsewhere", TIMEOUT, || {
        let next = node()?;
        ensure!(next != lost, "it runs on {lost}, which has no power");
        Ok(next)
    })?;
    println!("the pod of {lost} runs on {next} after {:.1} s", killed.elapsed().as_secs_f64());
    cluster.kubectl(&["delete", "deployment", "moving"])?;
    cluster.power("start", &lost)?;
    machine_up(cluster, &lost)?;
    cluster.node_ready(&lost, TIMEOUT).map(drop)
}

pub fn machine_up(cluster: &Cluster, machine: &str) -> Result<()> {
    wait::until(&format!("{machine} is up"), TIMEOUT, || {
        let status = Client::admin(&cluster.files()).reply(machine, &["status"])?;
        ensure!(status["stage"] == "up", "{status}");
        Ok(())
    })
}

/// A process that ends with the test.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The longest times without a successful request.
#[derive(Debug)]
pub struct Gaps {
    reads: Duration,
    writes: Duration,
}

impl Gaps {
    pub fn during(cluster: &Cluster, fail: impl FnOnce() -> Result<()>) -> Result<Self> {
        let proxy = Proxy::start(cluster)?;
        wait::until("the ConfigMap exists", TIMEOUT, || {
            let body = r#"{"metadata":{"name":"gaps"}}"#;
            let _ = proxy.request("POST", "/api/v1/namespaces/default/configmaps", body);
            proxy.request("GET", CONFIG_MAP, "")
        })?;
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let reads = scope.spawn(|| longest_gap(&done, |_| proxy.request("GET", CONFIG_MAP, "")));
            let writes = scope.spawn(|| {
                longest_gap(&done, |n| {
                    proxy.request("PATCH", CONFIG_MAP, &format!(r#"{{"data":{{"n":"{n}"}}}}"#))
                })
            });
            std::thread::sleep(Duration::from_secs(2));
            let failed = fail();
            std::thread::sleep(OBSERVED);
            done.store(true, Ordering::Relaxed);
            let [reads, writes] = [reads, writes].map(|client| client.join().unwrap_or(Duration::MAX));
            failed.map(|()| Self { reads, writes })
        })
    }

    pub fn check(&self, event: &str) -> Result<()> {
        let [reads, writes] = [self.reads, self.writes].map(|gap| gap.as_secs_f64());
        println!("{event}: no reads for {reads:.1} s, no writes for {writes:.1} s");
        ensure!(self.reads.max(self.writes) < GAP_MAX, "{event}: {self:?}");
        Ok(())
    }
}

pub fn longest_gap(done: &AtomicBool, request: impl Fn(u32) -> Result<()>) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    for n in 0.. {
        if request(n).is_ok() {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
        if done.load(Ordering::Relaxed) {
            break;
        }
        std::thread::sleep(INTERVAL);
    }
    longest.max(last.elapsed())
}

/// `kubectl proxy`, which adds the admin's certificate to requests.
pub struct Proxy {
    _process: Process,
    port: u16,
}

impl Proxy {
    pub fn start(cluster: &Cluster) -> Result<Self> {
        let mut process = cli::command(["lab", "kubectl", cluster.lab(), "--", "proxy", "--port=0"])?
            // A request that times out then closes its connection, so the next one uses another.
            .env("DISABLE_HTTP2", "1")
            .stdout(Stdio::piped())
            // It reports every request that fails.
            .stderr(Stdio::null())
            .spawn()
            .map(Process)
            .context("starting kubectl proxy")?;
        let mut line = String::new();
        let stdout = process.0.stdout.take().context("reading the output of kubectl proxy")?;
        BufReader::new(stdout).read_line(&mut line).context("reading the output of kubectl proxy")?;
        let port = line.trim().rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        Ok(Self { port: port.with_context(|| format!("kubectl proxy printed {line:?}"))?, _process: process })
    }

    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<()> {
        let mut stream =
            TcpStream::connect(("127.0.0.1", self.port)).context("connecting to kubectl proxy")?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)).context("setting a timeout")?;
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: {kind}\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        )
        .context("writing a request")?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).context("reading an answer")?;
        ensure!(status.starts_with(b"HTTP/1.1 2"), "the status is {}", String::from_utf8_lossy(&status));
        Ok(())
    }
}
