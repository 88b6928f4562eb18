//! Single failures of a highly available cluster while clients read and write.
//!
//! The tests have their own cluster, share it and run in order.

use std::fs;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::etcd::members_ready;
use e2e::failover::{TIMEOUT, VIRTUAL_ADDRESSES, machine_up, owner_among};
use e2e::outage::{self, Gaps};
use e2e::process::Process;
use e2e::{changes, cli, shared, wait};
use libtest_mimic::{Failed, Trial};

use super::rollouts;

const NODES: [&str; 5] = ["cp1", "cp2", "cp3", "w1", "w2"];
const BALANCERS: [&str; 2] = ["lb1", "lb2"];

/// Two load balancers may have the VIP until one hears the other's advertisement. These are sent every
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
        let description = include_str!("../../../profiles/examples/ha.toml");
        Cluster::boot_with(description, &["--driver", &cli::driver(), "--timeout", "900"])
    };
    shared::run(module_path!(), boot, test)
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("failover::dedicated_roles::{name}"), move || on_cluster(test))
    };
    vec![
        trial("nodes_are_ready_through_the_virtual_address", nodes_ready),
        trial("a_restart_of_haproxy_refuses_and_cuts_no_connection", haproxy_restarts),
        trial("keepalived_does_not_hear_itself", keepalived_is_quiet),
        trial("keepalived_listens_when_it_is_ready", keepalived_listens),
        trial("a_killed_keepalived_leaves_no_second_owner_of_the_address", keepalived_killed),
        trial("the_virtual_address_leaves_a_load_balancer_without_power", balancer_without_power),
        trial("the_last_working_load_balancer_is_not_reset", last_balancer),
        trial("only_one_load_balancer_has_the_address_after_its_cable_was_out", cable_out),
        trial("reads_and_writes_go_on_when_an_etcd_member_loses_power", member_without_power),
        trial("reads_and_writes_go_on_during_planned_reboots", planned_reboots),
        trial("changes_wait_for_a_lost_etcd_member", rollouts::lost_member),
        trial("reads_and_writes_go_on_while_all_machines_change", rollouts::all_machines),
        trial(
            "load_balancers_and_control_planes_leave_and_join_while_clients_read_and_write",
            changed_machines,
        ),
        trial("controllers_continue_on_another_control_plane", controllers_fail_over),
        trial("pods_of_a_lost_worker_run_on_another_one", lost_worker),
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

/// If "ready" came with the start of the process, it would be before keepalived's own lines.
fn keepalived_listens(cluster: &Cluster) -> Result<()> {
    let (owner, client) = (owner(cluster)?, Client::admin(&cluster.files()));
    let backup = BALANCERS.into_iter().find(|other| *other != owner).context("one is left")?;
    let lines = |service, text| client.lines(backup, &["logs", service, "--grep", text]);
    let mut leads = Vec::new();
    for _ in 0..3 {
        let starts = lines("init", "service keepalived: ready")?.len();
        client.reply(backup, &["services", "restart", "keepalived"])?;
        let time = |service, text| {
            wait::until(&format!("{service} logs {text:?}"), TIMEOUT, || {
                lines(service, text)?
                    .get(starts)
                    .and_then(|line| line["at_ms"].as_i64())
                    .context("it does not")
            })
        };
        time("keepalived", "listens to its peers")?;
        leads.push(
            time("init", "service keepalived: ready")? - time("keepalived", "Starting VRRP child process")?,
        );
    }
    // The median, because logd dates a line when it reads it.
    leads.sort_unstable();
    ensure!(leads[1] >= 0, "keepalived was ready these milliseconds after it started VRRP: {leads:?}");
    Ok(())
}

fn keepalived_killed(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    outage::check_repeatable("keepalived was killed", || {
        let killed = owner(cluster)?;
        let kill = ["services", "signal", "keepalived", "kill"];
        Gaps::during(cluster, || client.reply(killed, &kill).map(drop))
    })?;
    owner(cluster).map(drop)
}

fn balancer_without_power(cluster: &Cluster) -> Result<()> {
    outage::check_repeatable("a load balancer lost its power", || {
        let lost = owner(cluster)?;
        let gaps = Gaps::during(cluster, || cluster.power("kill", lost))?;
        let next = owner(cluster)?;
        ensure!(next != lost, "{lost} has no power");
        cluster.power("start", lost)?;
        machine_up(cluster, lost)?;
        ensure!(owner(cluster)? == next, "the address moved back");
        Ok(gaps)
    })
}

fn last_balancer(cluster: &Cluster) -> Result<()> {
    let [last, lost] = BALANCERS;
    cluster.power("kill", lost)?;
    let output = Client::admin(&cluster.files()).attempt(&["reset", last, "--yes"])?;
    cluster.power("start", lost)?;
    machine_up(cluster, lost)?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && error.contains("could lose its address"), "{error}");
    machine_up(cluster, last)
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

/// How long from now on both load balancers have the VIP.
fn two_owners(cluster: &Cluster) -> Result<Duration> {
    let client = Client::admin(&cluster.files());
    let (start, mut last) = (Instant::now(), Duration::ZERO);
    while start.elapsed() < 4 * OVERLAP_MAX {
        let asked = start.elapsed();
        let replies = client.results(&["network", "--node", &BALANCERS.join(",")])?;
        if replies.iter().all(|reply| VIRTUAL_ADDRESSES.iter().any(|it| reply.to_string().contains(it))) {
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
    for (is_leader, event) in
        [(false, "a follower of etcd lost its power"), (true, "etcd's leader lost its power")]
    {
        outage::check_repeatable(event, || {
            let lost = etcd_member(cluster, is_leader)?;
            let gaps = Gaps::during(cluster, || cluster.power("kill", &lost))?;
            cluster.power("start", &lost)?;
            machine_up(cluster, &lost)?;
            members_ready(&Client::admin(&cluster.files()), &["etcd1", "etcd2", "etcd3"])?;
            Ok(gaps)
        })?;
    }
    Ok(())
}

/// The machine of etcd's leader, or of a follower.
fn etcd_member(cluster: &Cluster, is_leader: bool) -> Result<String> {
    let members = Client::admin(&cluster.files()).results(&["etcd", "status"])?;
    let found = members.iter().find(|member| member["reply"]["member"]["is_leader"] == is_leader);
    let machine = found.and_then(|member| member["machine"].as_str());
    machine.map(str::to_owned).with_context(|| format!("etcd's members are {members:?}"))
}

fn planned_reboots(cluster: &Cluster) -> Result<()> {
    let leader = etcd_member(cluster, true)?;
    for (machine, role) in [
        (owner(cluster)?, "the load balancer with the VIP"),
        (&leader, "etcd's leader"),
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
        let removed = Gaps::during(cluster, || changes::remove(cluster, &plan, machine))?;
        let added = Gaps::during(cluster, || {
            changes::add(cluster, &plan, machine)?;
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
