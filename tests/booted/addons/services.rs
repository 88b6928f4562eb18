//! The add-ons metrics-server and metallb.
//!
//! The tests share the cluster of `workloads`, and run in order.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::cluster::Cluster;
use e2e::failover::machine_up;
use e2e::metallb::{announcer, get};
use e2e::outage::longest_gap;
use e2e::{cli, wait};
use libtest_mimic::Trial;

use super::workloads;

const TIMEOUT: Duration = Duration::from_secs(300);
/// How long a client continues after a machine has lost its power.
const OBSERVED: Duration = Duration::from_secs(30);
/// Speakers miss a lost one after 5 s.
const GAP_MAX: Duration = Duration::from_secs(12);

/// Its pods leave the node with the label `lost` when they are restarted.
pub const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: web }
spec:
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{ matchExpressions: [{ key: lost, operator: DoesNotExist }] }]
      containers:
        - name: web
          image: slipway.local/http-echo:1
          imagePullPolicy: Never
          resources: { requests: { cpu: 10m } }
"#;

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("addons::services::{name}"), move || workloads::on_cluster(test))
    };
    vec![
        trial("kubectl_top_shows_nodes_and_pods", top),
        trial("a_service_gets_an_address_that_answers_from_outside", load_balancer),
        trial("an_autoscaler_follows_the_load", autoscaler),
        trial("an_address_and_metrics_survive_the_loss_of_a_worker", lost_worker),
    ]
}

fn top(cluster: &Cluster) -> Result<()> {
    wait::until("kubectl top shows all nodes and the pod", TIMEOUT, || {
        let nodes = cluster.kubectl(&["top", "nodes"])?;
        ensure!(["cp1", "cp2", "cp3", "w1", "w2"].iter().all(|node| nodes.contains(node)), "{nodes}");
        let pods = cluster.kubectl(&["top", "pods"])?;
        ensure!(pods.contains("web-"), "{pods}");
        Ok(())
    })
}

fn load_balancer(cluster: &Cluster) -> Result<()> {
    let expose = ["expose", "deployment", "web", "--port=80", "--target-port=8080", "--type=LoadBalancer"];
    cluster.kubectl(&expose)?;
    let web = forwarded(cluster)?;
    wait::until("the address answers", TIMEOUT, || get(web))
}

/// A port of this host for the address of the Service. Its packets enter the lab like those of another computer.
fn forwarded(cluster: &Cluster) -> Result<SocketAddr> {
    let address = wait::until("the Service has an address", TIMEOUT, || {
        let service = cluster.get(&["service", "web"])?;
        let address = service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str();
        address.map(str::to_owned).context("no address yet")
    })?;
    ensure!(address.starts_with("10.77.0.24") || address == "10.77.0.250", "{address} is not in the range");
    let port = cli::run(["lab", "forward", &format!("{address}:80"), "--lab", cluster.lab()])?;
    port.trim().parse().with_context(|| format!("slipway lab forward printed {port:?}"))
}

fn autoscaler(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["autoscale", "deployment", "web", "--cpu=50%", "--min=1", "--max=3"])?;
    // Without it, replicas stay for five minutes.
    let soon = r#"{"spec":{"behavior":{"scaleDown":{"stabilizationWindowSeconds":0}}}}"#;
    cluster.kubectl(&["patch", "hpa", "web", "--patch", soon])?;
    let web = forwarded(cluster)?;
    let replicas = |wanted: fn(u64) -> bool| {
        wait::until("the autoscaler changes the number of replicas", TIMEOUT, || {
            let deployment = cluster.get(&["deployment", "web"])?;
            let replicas = deployment["status"]["readyReplicas"].as_u64().unwrap_or_default();
            ensure!(wanted(replicas), "{replicas} replicas: {}", cluster.kubectl(&["get", "hpa", "web"])?);
            Ok(())
        })
    };
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                let _ = get(web);
            }
        });
        let more = replicas(|replicas| replicas > 1);
        done.store(true, Ordering::Relaxed);
        more
    })?;
    replicas(|replicas| replicas == 1)?;
    cluster.kubectl(&["delete", "hpa", "web"]).map(drop)
}

fn lost_worker(cluster: &Cluster) -> Result<()> {
    let web = forwarded(cluster)?;
    wait::until("the address answers", TIMEOUT, || get(web))?;
    let lost = announcer(cluster, web)?;
    cluster.kubectl(&["label", "node", &lost, "lost="])?;
    cluster.kubectl(&["rollout", "restart", "deployment/web"])?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"])?;
    // Later tests need the worker, also after a failure.
    let outcome = without_worker(cluster, web, &lost);
    cluster.power("start", &lost)?;
    outcome.and(machine_up(cluster, &lost))
}

fn without_worker(cluster: &Cluster, web: SocketAddr, lost: &str) -> Result<()> {
    let done = AtomicBool::new(false);
    let gap = std::thread::scope(|scope| {
        let client = scope.spawn(|| longest_gap(&done, |_| get(web)));
        std::thread::sleep(Duration::from_secs(2));
        let killed = cluster.power("kill", lost);
        std::thread::sleep(OBSERVED);
        done.store(true, Ordering::Relaxed);
        killed.map(|()| client.join().unwrap_or(Duration::MAX))
    })?;
    println!("the machine with the address lost its power: no answers for {:.1} s", gap.as_secs_f64());
    ensure!(gap < GAP_MAX, "no answers for {gap:?}");
    ensure!(announcer(cluster, web)? != lost, "{lost} has no power");

    let started = Instant::now();
    wait::until("metrics and DNS answer", TIMEOUT, || {
        cluster.kubectl(&["top", "pods"])?;
        cluster.kubectl(&["exec", "deployment/web", "--", "/http-echo", "get", "http://web"])
    })?;
    println!("metrics and DNS answered after {:.1} s more", started.elapsed().as_secs_f64());
    Ok(())
}
