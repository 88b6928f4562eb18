//! `cargo xtask bench nodes`: the cost of the failover agent with many nodes.
//!
//! A lab boots only the control plane. A network namespace answers the pings for all workers, and threads renew their Leases.

use std::fs;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::wait;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::boot::json_of;
use super::ha::endpoint::Endpoint;
use super::ha::events::Lab;
use crate::images::{Driver, build_images};
use crate::repro::make_empty;
use crate::run::{command, loud, quiet, slipway, target_dir};

/// Of the lab, the tap interface and the network namespace.
const NAME: &str = "bench-nodes";
const CONTROL_PLANE: &str = r#"
name = "nodes"
network = { machines = "10.77.0.0/16", pods = "10.128.0.0/12", gateway = "10.77.0.1", time-servers = ["10.77.0.1"] }
[[machine]]
name = "s1"
role = "single"
address = "10.77.0.10"
"#;
const FIRST_WORKER: Ipv4Addr = Ipv4Addr::new(10, 77, 16, 1);
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const RENEW_EVERY: Duration = Duration::from_secs(10);
const THREADS: usize = 20;
const PHASE: Duration = Duration::from_secs(60);
const LOST: u32 = 10;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of simulated workers
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(50..=2000))]
    nodes: u32,
}

/// The simulated workers.
struct Workers {
    endpoint: Endpoint,
    /// Those with a lower number run.
    running: AtomicU32,
    renewals: AtomicU64,
}

pub fn run(args: &Args) -> Result<()> {
    build_images(&[Driver::Uml], &["single"])?;
    let work = target_dir().join(NAME);
    make_empty(&work)?;
    let [file, cluster] =
        ["cluster.toml", "cluster"].map(|name| work.join(name).to_string_lossy().into_owned());
    let worker = |n| format!("[[machine]]\nname = 'w{n}'\nrole = 'worker'\naddress = '{}'\n", address(n));
    let workers: Vec<String> = (0..args.nodes).map(worker).collect();
    fs::write(&file, CONTROL_PLANE.to_owned() + &workers.concat())
        .with_context(|| format!("writing {file}"))?;
    quiet(&mut slipway(&["cluster", "new", &file, "--output", &cluster])?)?;
    ip(&format!("tuntap add {NAME} mode tap"))?;
    let measured = boot(&cluster, args.nodes).and_then(|()| measure(args.nodes));
    let stopped = quiet(&mut slipway(&["lab", "down", NAME])?);
    // The interface is in one of the two places.
    let removed = ip(&format!("link delete {NAME}")).or_else(|_| ip(&format!("netns delete {NAME}")));
    measured.and(stopped).and(removed)
}

fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_WORKER.to_bits() + number)
}

fn ip(words: &str) -> Result<()> {
    quiet(&mut command("ip", words.split(' ')))
}

/// Makes the addresses of workers answer (`add`), or silent (`delete`).
fn route(verb: &str, mut numbers: impl Iterator<Item = u32>) -> Result<()> {
    numbers.try_for_each(|number| ip(&format!("-netns {NAME} route {verb} local {} dev lo", address(number))))
}

fn boot(cluster: &str, nodes: u32) -> Result<()> {
    let up = [
        "lab",
        "up",
        NAME,
        "--cluster",
        cluster,
        "--driver=uml",
        "--only=s1",
        "--memory=s1=4096",
        "--tap",
        NAME,
    ];
    loud(slipway(&up)?.stdout(std::io::stderr()))?;
    ip(&format!("netns add {NAME}"))?;
    ip(&format!("link set {NAME} netns {NAME}"))?;
    for words in
        [&format!("address add 10.77.0.2/16 dev {NAME}"), &format!("link set {NAME} up"), "link set lo up"]
    {
        ip(&format!("-netns {NAME} {words}"))?;
    }
    route("add", 0..nodes)
}

fn measure(nodes: u32) -> Result<()> {
    let workers = Workers { endpoint: Lab::new(NAME).endpoint()?, running: nodes.into(), renewals: 0.into() };
    thread::scope(|scope| {
        let spawn = |first: usize| {
            let workers = &workers;
            scope.spawn(move || workers.simulate(&Vec::from_iter((0..nodes).skip(first).step_by(THREADS))))
        };
        let threads: Vec<_> = (0..THREADS).map(spawn).collect();
        let measured = workers.phases(nodes);
        workers.running.store(0, Relaxed);
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().ok().context("a simulation has panicked")?)
            .and(measured)
    })
}

impl Workers {
    fn phases(&self, nodes: u32) -> Result<()> {
        wait::until("all workers have registered", 10 * PHASE, || {
            sleep(RENEW_EVERY);
            ensure!(self.renewals.load(Relaxed) > 4 * u64::from(nodes), "some have not");
            Ok(())
        })?;
        // Controllers give each new Node its subnet and labels.
        sleep(2 * PHASE);
        println!(
            "| {nodes} workers, for 60 s | renewals | other writes | Nodes not Ready | CPU of the agent, s |"
        );
        println!("|---|---|---|---|---|");
        for (order, title) in [("start", "with the agent"), ("stop", "without it")] {
            quiet(&mut slipway(&["services", order, "failover", "--node", &format!("{NAME}/s1")])?)?;
            self.observe(title, || Ok(()))?;
            // Kubernetes alone needs 50 s.
            self.observe(&format!("… {LOST} more are lost"), || {
                let before = self.running.fetch_sub(LOST, Relaxed);
                route("delete", before - LOST..before)
            })?;
            sleep(RENEW_EVERY);
        }
        Ok(())
    }

    fn observe(&self, title: &str, event: impl FnOnce() -> Result<()>) -> Result<()> {
        let (cpu, (revision, renewals)) = (agent_cpu()?, self.counts()?);
        event()?;
        sleep(PHASE);
        let (later, cpu) = (self.counts()?, agent_cpu()?.saturating_sub(cpu).as_secs_f64());
        let renewals = later.1 - renewals;
        let others = (later.0 - revision).saturating_sub(renewals);
        let nodes = self.endpoint.get("/api/v1/nodes")?;
        let conditions = nodes["items"].as_array().into_iter().flatten();
        let conditions = conditions.filter_map(|node| node["status"]["conditions"].as_array()).flatten();
        let lost = conditions.filter(|it| it["type"] == "Ready" && it["status"] != "True").count();
        println!("| {title} | {renewals} | {others} | {lost} | {cpu:.1} |");
        Ok(())
    }

    /// The revision of etcd, which counts all writes, and the renewals among them.
    fn counts(&self) -> Result<(u64, u64)> {
        let list = self.endpoint.get("/api/v1/namespaces?limit=1")?;
        let revision = list["metadata"]["resourceVersion"].as_str().context("a list has no version")?;
        Ok((revision.parse()?, self.renewals.load(Relaxed)))
    }

    /// Does what the kubelets of these workers would do, until none runs.
    fn simulate(&self, numbers: &[u32]) -> Result<()> {
        let agent = self.endpoint.agent();
        let now = || format!("{:.6}", Timestamp::now());
        let mut leases = Vec::new();
        for number in numbers {
            let name = format!("w{number}");
            let ready = json!({ "type": "Ready", "status": "True", "lastHeartbeatTime": now() });
            let node = json!({ "metadata": { "name": name }, "status": { "conditions": [ready] } });
            self.endpoint.create("/api/v1/nodes", &name, &node)?;
            let lease = json!({ "metadata": { "name": name }, "spec": { "holderIdentity": name, "renewTime": now() } });
            leases.push((*number, self.endpoint.create(LEASES, &name, &lease)?));
        }
        let (pause, mut next) = (RENEW_EVERY / u32::try_from(leases.len())?, Instant::now());
        for (number, url) in leases.iter().cycle().take_while(|_| self.running.load(Relaxed) > 0) {
            next = (next + pause).max(Instant::now());
            sleep(next.saturating_duration_since(Instant::now()));
            if *number < self.running.load(Relaxed) {
                let request = agent.patch(url).header("content-type", "application/merge-patch+json");
                let mut response = request.send(json!({ "spec": { "renewTime": now() } }).to_string())?;
                response.body_mut().read_to_vec()?;
                self.renewals.fetch_add(1, Relaxed);
            }
        }
        Ok(())
    }
}

/// Zero while the agent is stopped.
fn agent_cpu() -> Result<Duration> {
    let replies = json_of(&["services", "--node", &format!("{NAME}/s1")])?;
    let mut services = replies[0]["reply"]["services"].as_array().into_iter().flatten();
    let agent: &Value = services.find(|it| it["name"] == "failover").context("s1 has no failover agent")?;
    Ok(Duration::from_micros(agent["usage"]["cpu_us"].as_u64().unwrap_or(0)))
}
