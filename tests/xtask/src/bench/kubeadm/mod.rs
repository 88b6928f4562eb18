//! `cargo xtask bench kubeadm`: the same seven machines with Slipway, and with Debian and kubeadm.
//!
//! Both run the same kernel and the same builds of Kubernetes, etcd and containerd, one after the other.

mod debian;
mod images;
mod ours;
mod ports;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::application::Application;
use e2e::connections::Servers;
use e2e::wait;
use lab::{LabDir, LabSpec};
use serde_json::{Map, Value};

use super::ha::events::{EVENTS, Lab};
use super::ha::load::{Load, Rate, Series};
use super::ha::{measure_all, seconds};
use crate::run::{quiet, slipway, target_dir};

/// One machine of each role.
const SAMPLES: [&str; 3] = ["lb1", "cp2", "w1"];
const NODES: [&str; 5] = ["cp1", "cp2", "cp3", "w1", "w2"];
/// Events of `bench ha`. `cp1` is the leader of etcd.
const FAULTS: [&str; 3] = ["cp-killed", "lb-killed", "all-killed"];
/// Time between Ready and the measurement of memory.
const IDLE: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Leave out the upgrades, which take half of the time
    #[arg(long)]
    no_upgrade: bool,
    /// Measure only the boot and the upgrade
    #[arg(long, conflicts_with_all = ["no_upgrade", "lost_worker"])]
    only_upgrade: bool,
    /// Measure only the boot, and the connections of a pod when a worker loses power
    #[arg(long)]
    lost_worker: bool,
    /// Keep the lab of a system that has failed
    #[arg(long)]
    keep: bool,
    /// Measure only one system. Default: both
    #[arg(long, value_parser = ["slipway", "kubeadm"])]
    only: Option<String>,
    #[command(flatten)]
    rate: Rate,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// What differs between the two systems.
trait System {
    /// Switches the machines on and does all that makes them a cluster. Returns the time of the power-on.
    fn start(&self, lab: &Lab) -> Result<Instant>;
    fn used_mib(&self, lab: &Lab, machine: &str) -> Result<u64>;
    /// Path and mode of each regular file of a machine's system.
    fn files(&self, machine: &str) -> Result<Vec<(String, u32)>>;
    /// A port that is open to all addresses.
    fn open_port(&self) -> u16;
    /// Makes `cp1` the leader of etcd.
    fn move_leader(&self, lab: &Lab) -> Result<()>;
    /// Upgrades all nodes to other images with the same programs.
    fn upgrade(&self, lab: &Lab) -> Result<()>;
}

/// Figures by their title, in the order of measurement.
type Figures = Vec<(String, String)>;

pub fn run(args: &Args) -> Result<()> {
    let work = target_dir().join("bench-kubeadm");
    let ours = ours::Slipway::build(&work.join("slipway"))?;
    let is_chosen = |name: &str| args.only.as_ref().is_none_or(|only| only == name);
    let debian = is_chosen("kubeadm")
        .then(|| debian::Debian::build(&work.join("debian"), ours.template()?))
        .transpose()?;
    let mut systems: Vec<(&str, &dyn System)> = Vec::new();
    if is_chosen("slipway") {
        systems.push(("slipway", &ours));
    }
    if let Some(debian) = &debian {
        systems.push(("kubeadm", debian));
    }
    let mut columns = Vec::new();
    let mut outcome = Ok(());
    for (name, system) in systems {
        let lab = Lab::new(&format!("bench-{name}"));
        let mut figures = Figures::new();
        let measured = measure(system, &lab, args, &mut figures).with_context(|| format!("measuring {name}"));
        let is_kept = measured.is_err() && args.keep;
        outcome = outcome.and(measured);
        if !is_kept {
            outcome = outcome.and(quiet(&mut slipway(&["lab", "down", &lab.name])?));
        }
        columns.push((name, figures));
    }
    // An error must not hide other results.
    println!("{}", if args.json { json(&columns).to_string() } else { table(&columns) });
    outcome
}

fn measure(system: &dyn System, lab: &Lab, args: &Args, figures: &mut Figures) -> Result<()> {
    let mut add = |title: &str, figure: String| {
        eprintln!("{}: {title}: {figure}", lab.name);
        figures.push((title.to_owned(), figure));
    };
    let power_on = system.start(lab)?;
    wait_until_ready(lab)?;
    add("first power-on to all nodes Ready, s", power_on.elapsed().as_secs().to_string());
    if !args.only_upgrade && !args.lost_worker {
        measure_running(system, lab, args.rate, &mut add)?;
    }
    if !args.no_upgrade && !args.lost_worker {
        measure_upgrade(system, lab, args.rate, &mut add)?;
    }
    if !args.only_upgrade {
        measure_lost_worker(lab, &mut add)?;
    }
    Ok(())
}

fn measure_upgrade(
    system: &dyn System,
    lab: &Lab,
    rate: Rate,
    mut add: impl FnMut(&str, String),
) -> Result<()> {
    wait_until_ready(lab)?;
    let load = Load::start(&lab.endpoint()?, &Series::ALL, rate)?;
    system.upgrade(lab)?;
    wait_until_ready(lab)?;
    add("upgrade of all nodes, s", load.now().as_secs().to_string());
    let gaps = Series::ALL.map(|series| seconds(load.longest_gap(series, Duration::ZERO, load.now())));
    add("outage: upgrade, s", gaps.join(", "));
    Ok(())
}

fn measure_lost_worker(lab: &Lab, mut add: impl FnMut(&str, String)) -> Result<()> {
    wait_until_ready(lab)?;
    let application = Application::start(slipway, &lab.name, 2)?;
    move_dns_to_workers(&application)?;
    application.settle()?;
    // Slipway's control planes lack the server's image.
    let servers = Servers::start(&application, ["w1", "w2", "w2"])?;
    servers.client("client", "w2", "two three")?;
    let pairs = ["two", "three", "dns"].map(|target| ("client", target));
    let shares = servers.measure(pairs, || lab.machine("kill", "w1"))?;
    for (what, share) in ["TCP, 2 endpoints", "TCP, 3 endpoints", "DNS"].into_iter().zip(shares) {
        add(
            &format!("w1 loses power: success within 5 s: {what}"),
            format!("{:.1} % of {}", share.percent(), share.1),
        );
    }
    Ok(())
}

/// kubeadm starts both servers on the first control plane, where the loss of a worker would not affect them.
fn move_dns_to_workers(application: &Application) -> Result<()> {
    application.kubectl("cordon cp1 cp2 cp3")?;
    wait::until("each worker has a DNS server", TIMEOUT, || {
        application.kubectl("rollout status deployment/coredns --namespace=kube-system --timeout=2m")?;
        let pods = application.kubectl(
            "get pods --namespace=kube-system --selector=k8s-app=kube-dns --field-selector=status.phase=Running \
             --no-headers --output=custom-columns=NAME:metadata.name,NODE:spec.nodeName",
        )?;
        let mut without = BTreeSet::from(["w1", "w2"]);
        let mut places = pods.lines().filter_map(|line| line.split_once(' '));
        let misplaced = places.find(|(_, node)| !without.remove(node.trim()));
        if let Some((name, _)) = misplaced {
            application.kubectl(&format!("delete pod {name} --namespace=kube-system"))?;
        }
        ensure!(misplaced.is_none() && without.is_empty(), "{pods}");
        Ok(())
    })
}

fn measure_running(
    system: &dyn System,
    lab: &Lab,
    rate: Rate,
    mut add: impl FnMut(&str, String),
) -> Result<()> {
    sleep(IDLE);
    let status = lab.status()?;
    let directory = LabDir::at(Path::new(status["directory"].as_str().context("the lab has no directory")?));
    let spec = directory.read_spec()?;
    add("memory in use, MiB", by_role(|machine| system.used_mib(lab, machine))?);
    add("disk in use, MiB", by_role(|machine| disk_mib(&directory, &spec, machine))?);
    let count = |machine: &str, is: fn(&str, u32) -> bool| {
        Ok(system.files(machine)?.iter().filter(|(path, mode)| is(path, *mode)).count())
    };
    add("programs", by_role(|machine| count(machine, is_program))?);
    add("set-uid and set-gid files", by_role(|machine| count(machine, |_, mode| mode & 0o6000 != 0))?);
    add("TCP ports open to other hosts", ports::scan(lab, &spec, system.open_port())?);

    system.move_leader(lab)?;
    let events = EVENTS.iter().filter(|event| FAULTS.contains(&event.name));
    let mut outcomes = Vec::new();
    // In these events, machines boot again, and are up only when their member of etcd works.
    let measured = measure_all(lab, events, rate, false, (|_| Ok(()), None), &mut outcomes);
    for outcome in outcomes {
        let gaps: Vec<String> = outcome.clients.iter().map(|client| seconds(client.gap)).collect();
        add(&format!("outage: {}, s", outcome.event.title), outcome.error.unwrap_or(gaps.join(", ")));
    }
    measured
}

fn wait_until_ready(lab: &Lab) -> Result<()> {
    let endpoint = lab.endpoint()?;
    wait::until("all nodes are Ready", TIMEOUT, || {
        let nodes = endpoint.get("/api/v1/nodes")?;
        let conditions = nodes["items"].as_array().into_iter().flatten();
        let conditions = conditions.filter_map(|node| node["status"]["conditions"].as_array()).flatten();
        let ready =
            conditions.filter(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        ensure!(ready.count() >= NODES.len(), "some are not");
        Ok(())
    })
}

fn by_role<T: ToString>(mut figure: impl FnMut(&str) -> Result<T>) -> Result<String> {
    let figures = SAMPLES.map(|machine| Ok(figure(machine)?.to_string()));
    Ok(figures.into_iter().collect::<Result<Vec<_>>>()?.join(" / "))
}

/// The blocks that a machine's sparse disk has on the host.
fn disk_mib(directory: &LabDir, spec: &LabSpec, machine: &str) -> Result<u64> {
    let disk = spec.machines.iter().find(|spec| spec.name == machine).and_then(|spec| spec.disks.first());
    let path = directory.machine(machine).join(&disk.context("a machine has no disk")?.path);
    Ok(fs::metadata(&path).with_context(|| format!("reading {}", path.display()))?.blocks() / 2048)
}

/// Files that may be executed, without libraries and the contents of container images.
fn is_program(path: &str, mode: u32) -> bool {
    mode & 0o111 != 0 && !path.contains(".so") && !path.starts_with("/usr/share/slipway/images/")
}

fn table(columns: &[(&str, Figures)]) -> String {
    let names: Vec<&str> = columns.iter().map(|(name, _)| *name).collect();
    let mut lines = vec![
        "By role: load balancer / control plane with etcd / worker.".to_owned(),
        "Outages: read and write with new connections, then with kept ones.\n".to_owned(),
        format!("| | {} |", names.join(" | ")),
        format!("|---|{}", "---|".repeat(names.len())),
    ];
    let longest = columns.iter().map(|(_, figures)| figures).max_by_key(|figures| figures.len());
    for (title, _) in longest.into_iter().flatten() {
        let cells = columns.iter().map(|(_, figures)| figures.iter().find(|(own, _)| own == title));
        let cells: Vec<&str> = cells.map(|cell| cell.map_or("not measured", |(_, figure)| figure)).collect();
        lines.push(format!("| {title} | {} |", cells.join(" | ")));
    }
    lines.join("\n")
}

fn json(columns: &[(&str, Figures)]) -> Value {
    let object = |figures: &Figures| figures.iter().cloned().collect::<Value>();
    Value::Object(
        columns.iter().map(|(name, figures)| ((*name).to_owned(), object(figures))).collect::<Map<_, _>>(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_that_has_failed_keeps_its_earlier_figures() {
        let figures =
            |titles: &[&str]| titles.iter().map(|title| ((*title).to_owned(), "1".to_owned())).collect();
        let text = table(&[("slipway", figures(&["boot"])), ("kubeadm", figures(&["boot", "upgrade"]))]);
        assert!(text.ends_with("| boot | 1 | 1 |\n| upgrade | not measured | 1 |"), "{text}");
    }

    #[test]
    fn all_faults_are_events_of_the_bench_for_outages() {
        assert!(FAULTS.iter().all(|name| EVENTS.iter().any(|event| event.name == *name)));
    }
}
