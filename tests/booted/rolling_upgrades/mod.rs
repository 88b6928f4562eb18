//! A highly available cluster boots from disk images under User-mode Linux, and is upgraded while clients use it.
//!
//! The tests share a cluster, because it takes minutes to boot.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::application::Application;
use e2e::cluster::Cluster;
use e2e::{cli, wait};
use libtest_mimic::Trial;

use crate::outage::{Gaps, Proxy, longest_gap};
use crate::upgrade::{add_broken_service, change_profile, copy_checkout};
use crate::{postgres, shared, three};

const ROLES: [&str; 4] = ["lb", "etcd", "control-plane", "worker"];
const NODES: [&str; 5] = ["cp1", "cp2", "cp3", "w1", "w2"];
const TIMEOUT: Duration = Duration::from_secs(300);
const LEASE: [&str; 4] = ["lease", "slipway-upgrade", "--namespace", "kube-system"];
const SERVICE: &str = "/api/v1/namespaces/default/services/web/proxy/";
/// Two pods, of which one must run at any time.
const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: web }
spec:
  replicas: 2
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: web
          image: slipway.local/http-echo:1
          imagePullPolicy: Never
          ports: [{ containerPort: 8080 }]
          # Without a request, the pod gets no CPU time while the pods of a drained Node start beside it.
          resources: { requests: { cpu: 200m } }
          readinessProbe: { httpGet: { port: 8080 } }
          # The API server still sends requests until it knows that the pod stops.
          lifecycle: { preStop: { sleep: { seconds: 2 } } }
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec:
  selector: { app: web }
  ports: [{ port: 80, targetPort: 8080 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: web }
spec:
  minAvailable: 1
  selector: { matchLabels: { app: web } }
"#;

struct Scene {
    cluster: Cluster,
    directory: tempfile::TempDir,
    /// Updates of all roles to the version that the machines run.
    current: RefCell<Vec<PathBuf>>,
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Scene) -> Result<()>| {
        Trial::test(format!("rolling_upgrade::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("an_interrupted_upgrade_is_completed_while_clients_read_and_write", upgraded),
        trial("an_upgrade_stops_at_the_first_worker_that_goes_back", stopped),
        trial("a_cluster_goes_from_kubernetes_1_36_to_1_37", new_kubernetes),
        shared::alone(
            "rolling_upgrade::three_machines_for_everything_are_upgraded_under_load",
            three_machines,
        ),
        shared::alone(
            "rolling_upgrade::kubernetes_1_37_is_taken_back_after_each_of_its_two_steps",
            taken_back,
        ),
    ]
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn boot() -> Result<Scene> {
    let directory = tempfile::tempdir().context("creating a directory for images")?;
    let (cluster, updates) =
        boot_from_disks(directory.path(), include_str!("../../profiles/examples/ha.toml"), &ROLES)?;
    postgres::start(&cluster)?;
    Ok(Scene { cluster, directory, current: RefCell::new(updates) })
}

/// Returns a cluster with the pods of [`WEB`], and the updates to its version.
pub fn boot_from_disks(
    directory: &Path,
    description: &str,
    roles: &[&str],
) -> Result<(Cluster, Vec<PathBuf>)> {
    let (cluster, updates) = boot_without_pods(directory, description, roles)?;
    cluster.apply(WEB)?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"])?;
    Ok((cluster, updates))
}

pub fn boot_without_pods(
    directory: &Path,
    description: &str,
    roles: &[&str],
) -> Result<(Cluster, Vec<PathBuf>)> {
    let images = text(&directory.join("images"));
    let options = ["--artifact", "disk", "--component", "kernel-um", "--component", "kubectl"];
    let updates = build(Path::new(&images), roles, &options)?;
    let options = ["--driver", "uml", "--boot", "disk", "--images", &images, "--timeout", "1200"];
    Ok((Cluster::boot_with(description, &options)?, updates))
}

/// Builds updates for `roles` from a changed copy of the checkout.
pub fn updates(
    directory: &Path,
    name: &str,
    roles: &[&str],
    change: impl FnOnce(&Path) -> Result<()>,
) -> Result<Vec<PathBuf>> {
    let checkout = directory.join(format!("{name}-checkout"));
    copy_checkout(&checkout)?;
    change(&checkout)?;
    build(&directory.join(name), roles, &["--root", &text(&checkout)])
}

pub fn build(out: &Path, roles: &[&str], options: &[&str]) -> Result<Vec<PathBuf>> {
    cli::run([&["build", "--artifact", "update", "--out", &text(out)], options, roles].concat())?;
    Ok(roles.iter().map(|role| out.join(role).join(format!("{role}.update"))).collect())
}

/// The arguments of `slipway upgrade`.
pub fn upgrade(cluster: &Cluster, updates: &[PathBuf]) -> Vec<String> {
    let files = updates.iter().map(|path| text(path));
    let options = ["--all".to_owned(), "--cluster".to_owned(), text(&cluster.files())];
    std::iter::once("upgrade".to_owned()).chain(files).chain(options).collect()
}

fn upgraded(Scene { cluster, directory, current }: &Scene) -> Result<()> {
    let updates = updates(directory.path(), "second", &ROLES, another_version)?;
    let arguments = upgrade(cluster, &updates);
    under_load(cluster, || {
        upgrade_one(cluster, &updates[3])?;
        interrupt(cluster, &arguments)?;
        // Waits until the lock of the killed command ends.
        println!("{}", cli::run(&arguments)?);
        // Before the gaps are judged: the next tests need it in any case.
        current.replace(updates.clone());
        Ok(())
    })?;
    wait::until("the database is back", TIMEOUT, || postgres::has_its_row(cluster))?;
    let again = cli::run(&arguments)?;
    ensure!(again.is_empty(), "a second upgrade prints {again}");
    all_schedulable(cluster)
}

fn three_machines() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory for images")?;
    let cluster = boot_from_disks(directory.path(), &three::description(), &["single"])?.0;
    let updates = updates(directory.path(), "second", &["single"], another_version)?;
    no_request_fails(&cluster, &updates[0])?;
    under_load(&cluster, || cli::run(upgrade(&cluster, &updates)).map(|printed| println!("{printed}")))?;
    three::healthy(&cluster)
}

/// Upgrades one machine and takes that back. Unlike [`WEB`], this application stops at once and has no budget.
fn no_request_fails(cluster: &Cluster, update: &Path) -> Result<()> {
    // Two nodes have no room for both: CoreDNS would preempt a pod.
    cluster.kubectl(&["scale", "deployment/web", "--replicas=0"])?;
    let application = Application::start(|words| cli::command(words), cluster.lab(), 3)?;
    let files = text(&cluster.files());
    for command in [&["upgrade", &text(update)][..], &["rollback"]] {
        let run = || cli::run([command, &["--node", "s2", "--cluster", &files]].concat()).map(drop);
        let noticed = application.during(&["s2"], run)?;
        ensure!(noticed.replaced.is_some() && noticed.failures.is_empty(), "{}: {noticed:?}", command[0]);
    }
    application.kubectl("delete deployment/app daemonset/watch")?;
    cluster.kubectl(&["scale", "deployment/web", "--replicas=2"])?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"]).map(drop)
}

fn taken_back() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory for images")?;
    let step = |name: &str, more: &[&str]| {
        build(&directory.path().join(name), &["single"], &[&["--kubernetes", "1.37"], more].concat())
    };
    let cluster = &boot_from_disks(directory.path(), &three::description(), &["single"])?.0;
    let (first, second) = (step("first", &["--emulate"])?, step("second", &[])?);
    let run = |arguments: Vec<String>| cli::run(arguments).map(|printed| println!("{printed}"));
    let rollback = ["rollback", "--all", "--cluster", &text(&cluster.files())].map(str::to_owned).to_vec();
    // The minor versions of the API server, of its behaviour, and of a kubelet.
    let runs = |expected: [&str; 3]| {
        let server: serde_json::Value =
            serde_json::from_str(&cluster.kubectl(&["get", "--raw", "/version"])?)?;
        let kubelet = cluster.node_ready("s1", TIMEOUT)?["status"]["nodeInfo"]["kubeletVersion"].to_string();
        let found = [server["minor"].as_str(), server["emulationMinor"].as_str(), kubelet.split('.').nth(1)];
        ensure!(found == expected.map(Some), "the versions are {found:?}");
        Ok(())
    };
    let create = |name: &str| cluster.kubectl(&["create", "secret", "generic", name]);
    under_load(cluster, || run(upgrade(cluster, &first)))?;
    runs(["37", "36", "36"])?;
    create("kept")?;
    under_load(cluster, || run(rollback.clone()))?;
    runs(["36", "36", "36"])?;
    run(rollback.clone())?;
    run(upgrade(cluster, &first))?;
    under_load(cluster, || run(upgrade(cluster, &second)))?;
    runs(["37", "37", "37"])?;
    create("lost")?;
    let question = format!("{:#}", run(rollback.clone()).err().context("the rollback has not asked")?);
    ensure!(question.contains("default/lost") && !question.contains("default/kept"), "{question}");
    let with_loss = [rollback.clone(), vec!["--yes".to_owned()]].concat();
    println!("the way back by the snapshot: {:?}", Gaps::during(cluster, || run(with_loss))?);
    three::healthy(cluster)?;
    runs(["37", "36", "36"])?;
    ensure!(cluster.kubectl(&["get", "secrets", "--output", "name"])? == "secret/kept\n");
    // Asks nothing, because it would not restore again.
    run(rollback)?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"]).map(drop)
}

pub fn another_version(checkout: &Path) -> Result<()> {
    change_profile(checkout, "services/update.toml", "TRIAL_MINUTES = \"10\"", "TRIAL_MINUTES = \"9\"")
}

/// Fails if clients of the API or of a Service notice the upgrade.
fn under_load(cluster: &Cluster, upgrade: impl FnOnce() -> Result<()>) -> Result<()> {
    let proxy = Proxy::start(cluster)?;
    let done = AtomicBool::new(false);
    let (gaps, pods) = std::thread::scope(|scope| {
        let pods = scope.spawn(|| longest_gap(&done, |_| proxy.request("GET", SERVICE, "")));
        let gaps = Gaps::during(cluster, upgrade);
        done.store(true, Ordering::Relaxed);
        (gaps, pods.join().unwrap_or(Duration::MAX))
    });
    println!("the pods did not answer for {:.1} s", pods.as_secs_f64());
    let gaps = gaps?;
    gaps.check("the cluster was upgraded")?;
    ensure!(pods < gaps.limit(), "the pods did not answer for {pods:?}");
    Ok(())
}

/// Upgrades a single worker.
fn upgrade_one(cluster: &Cluster, update: &Path) -> Result<()> {
    let files = text(&cluster.files());
    let output = cli::attempt(["upgrade", &text(update), "--node", "w2", "--cluster", &files])?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success() && printed.contains("drain w2: done"),
        "slipway upgrade prints {printed}"
    );
    Ok(())
}

/// Kills the command while it upgrades the first machines. Until then, a second command is refused.
fn interrupt(cluster: &Cluster, arguments: &[String]) -> Result<()> {
    let mut command = cli::command(arguments)?.spawn().context("starting the upgrade")?;
    let refused = refuse_others(cluster, arguments);
    command.kill().and_then(|()| command.wait()).context("killing the upgrade")?;
    refused
}

fn refuse_others(cluster: &Cluster, arguments: &[String]) -> Result<()> {
    wait::until("a machine is under way", TIMEOUT, || {
        let lease = cluster.get(&LEASE)?;
        let machine = lease["metadata"]["annotations"]["slipway-machines"].as_str().unwrap_or_default();
        ensure!(machine.starts_with("etcd"), "the Lease is {lease}");
        Ok(())
    })?;
    for machines in ["--node=w2", "--all"] {
        let second =
            cli::attempt(arguments.iter().map(|word| if word == "--all" { machines } else { word }))?;
        let printed = String::from_utf8_lossy(&second.stderr);
        ensure!(!second.status.success() && printed.contains(" is changing "), "with {machines}: {printed}");
    }
    Ok(())
}

fn stopped(Scene { cluster, directory, current }: &Scene) -> Result<()> {
    let broken = updates(directory.path(), "broken", &["worker"], |checkout| {
        add_broken_service(checkout, "worker", 3)
    })?;
    let others = current.borrow()[..3].to_vec();
    let output = cli::attempt(upgrade(cluster, &[others, broken].concat()))?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success(), "a broken version is kept");
    for expected in
        ["went back to", "broken", "8 of 10 machines have the new system; all machines are healthy"]
    {
        ensure!(printed.contains(expected), "slipway upgrade does not print {expected:?}, but {printed}");
    }
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=1m"])?;
    all_schedulable(cluster)
}

fn new_kubernetes(Scene { cluster, directory, current }: &Scene) -> Result<()> {
    let old = current.borrow().clone();
    // Load balancers and members of etcd contain no Kubernetes.
    let new = build(&directory.path().join("kubernetes"), &ROLES[2..], &["--kubernetes", "1.37"])?;
    refused(cluster, &[&old[..3], &new[1..]].concat(), "newer than the API servers")?;
    let gaps = Gaps::during(cluster, || {
        println!("{}", cli::run(upgrade(cluster, &[&old[..2], &new[..]].concat()))?);
        Ok(())
    });
    gaps?.check("Kubernetes was upgraded")?;
    for name in NODES {
        let node = cluster.node_ready(name, TIMEOUT)?;
        let version = node["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default();
        ensure!(version.starts_with("v1.37."), "{name} runs Kubernetes {version}");
    }
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=1m"])?;
    all_schedulable(cluster)?;
    refused(cluster, &old, "cannot go back to 1.36.")
}

fn refused(cluster: &Cluster, updates: &[PathBuf], reason: &str) -> Result<()> {
    let output = cli::attempt(upgrade(cluster, updates))?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && printed.contains(reason), "slipway upgrade prints {printed}");
    Ok(())
}

fn all_schedulable(cluster: &Cluster) -> Result<()> {
    for node in NODES {
        let node = cluster.node_ready(node, TIMEOUT)?;
        ensure!(node["spec"]["unschedulable"].is_null(), "a Node is still cordoned: {}", node["spec"]);
    }
    Ok(())
}
