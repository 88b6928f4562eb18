//! Applications go on when a node fails or reboots, and only Kubernetes decides about their pods.
//!
//! Most tests share a cluster with one control plane, and run in order.

mod leaders;
mod shutdown;

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::application::Application;
use e2e::cluster::Cluster;
use e2e::connections::Servers;
use e2e::nodes::rebooted;
use e2e::wait::{self, TIMEOUT};
use e2e::{changes, cli, diary, shared};
use jiff::Timestamp;
use libtest_mimic::Trial;
use serde_json::json;

const STATEFUL: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: db }
spec:
  selector: { matchLabels: { app: db } }
  template:
    metadata: { labels: { app: db } }
    spec:
      nodeSelector: { db: '' }
      containers: [{ name: db, image: slipway.local/http-echo:1, imagePullPolicy: Never }]
";

struct Scene {
    cluster: Cluster,
    application: Application,
}

impl Scene {
    /// Waits until Kubernetes has marked the Node as lost, and returns that time.
    fn lost(&self, node: &str) -> Result<Timestamp> {
        let query = r#"jsonpath={.status.conditions[?(@.type=="Ready")]}"#;
        let ready = wait::until(&format!("{node} is lost"), TIMEOUT, || {
            let ready: serde_json::Value =
                self.cluster.kubectl(&["get", "node", node, "--output", query])?.parse()?;
            ensure!(ready["status"] == "Unknown", "{ready}");
            Ok(ready)
        })?;
        Ok(serde_json::from_value(ready["lastTransitionTime"].clone())?)
    }

    fn database_on(&self, node: &str) -> Result<()> {
        wait::until(&format!("the database runs on {node}"), TIMEOUT, || {
            let pod = self.cluster.pod_ready("db-0", Duration::from_secs(1))?;
            ensure!(pod["spec"]["nodeName"] == node, "{}", pod["spec"]["nodeName"]);
            Ok(())
        })
    }
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Scene) -> Result<()>| {
        Trial::test(format!("lost_nodes::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("no_request_fails_while_a_drained_worker_reboots", reboots),
        trial("connections_avoid_a_lost_worker_and_a_stateful_pod_follows_on_request", lost_worker),
        trial("a_cut_off_primary_fences_itself_first_and_a_singleton_stays", cable),
        trial("the_controller_manager_keeps_running_while_the_api_is_away", api_away),
        trial("a_database_stops_before_its_critical_storage", |it| shutdown::storage_order(&it.cluster)),
        trial("the_preset_finds_and_replaces_sooner", preset),
        trial("a_shutdown_waits_for_a_slow_database_and_names_killed_pods", |it| {
            shutdown::slow_database(&it.cluster)
        }),
        trial("a_silent_machine_does_not_count_as_shut_down", |it| shutdown::unconfirmed(&it.cluster)),
        shared::alone("lost_nodes::leaders::one_leads_through_pauses_and_cuts_by_default", || {
            leaders::test("")
        }),
        shared::alone("lost_nodes::leaders::one_leads_through_pauses_and_cuts_with_the_preset", || {
            leaders::test("fast-failover = true")
        }),
    ]
}

fn boot() -> Result<Scene> {
    let cluster =
        Cluster::boot_with(&diary::description(), &["--driver", &cli::driver(), "--timeout", "600"])?;
    diary::prepare(&cluster)?;
    let application = Application::start(|words| cli::command(words), cluster.lab(), 3)?;
    Ok(Scene { cluster, application })
}

fn reboots(Scene { cluster, application }: &Scene) -> Result<()> {
    for is_drained in [false, true] {
        let noticed = application.during(&["w1"], || {
            let before = cluster.node_ready("w1", TIMEOUT)?;
            if is_drained {
                application.kubectl("drain w1 --ignore-daemonsets --delete-emptydir-data")?;
            }
            Client::admin(&cluster.files()).reply("w1", &["reboot"])?;
            rebooted(cluster, &before)?;
            application.kubectl("uncordon w1").map(drop)
        })?;
        // Without a drain, the kubelet reports a pod only after its end.
        ensure!(noticed.replaced.is_some() && (noticed.failures.is_empty() || !is_drained), "{noticed:?}");
    }
    Ok(())
}

fn lost_worker(scene @ Scene { cluster, application }: &Scene) -> Result<()> {
    application.kubectl("label node w1 db=")?;
    cluster.apply(STATEFUL)?;
    scene.database_on("w1")?;
    application.kubectl("label node w2 db=")?;
    let client = Client::admin(&cluster.files());
    let refusal = |words: &[&str]| anyhow::Ok(String::from_utf8(client.attempt(words)?.stderr)?);
    ensure!(refusal(&["out-of-service", "w1", "--yes"])?.contains("w1 is on"));
    application.during(&["w1"], || {
        connections_avoid_w1(scene)?;
        scene.lost("w1").map(drop)
    })?;
    ensure!(cluster.get(&["pod", "db-0"])?["metadata"]["deletionTimestamp"].is_null());
    let question = refusal(&["out-of-service", "w1"])?;
    ensure!(question.contains("default/db-0") && question.contains("--yes"), "{question}");
    ensure!(client.attempt(&["out-of-service", "w1", "--yes"])?.status.success());
    scene.database_on("w2")?;
    cluster.power("start", "w1")?;
    wait::until("w1 has no taint", TIMEOUT, || {
        let taints = cluster.get(&["node", "w1"])?["spec"]["taints"].take();
        taints.is_null().then_some(()).with_context(|| taints.to_string())
    })?;
    application.kubectl("delete statefulset db").map(drop)
}

fn connections_avoid_w1(Scene { cluster, application }: &Scene) -> Result<()> {
    cluster.apply(include_str!("policies.yaml"))?;
    let servers = Servers::start(application, ["w1", "w2", "s1"])?;
    for (client, services) in [("client", "two three"), ("allowed", "two"), ("refused", "two")] {
        servers.client(client, "w2", services)?;
    }
    wait::until("the policy allows server-0", TIMEOUT, || {
        let log = application.kubectl("logs refused")?;
        ensure!(log.lines().any(|line| line.starts_with("two") && line.ends_with("true")), "{log}");
        Ok(())
    })?;
    let pairs =
        [("refused", "two"), ("allowed", "two"), ("client", "two"), ("client", "three"), ("client", "dns")];
    let shares = servers.measure(pairs, || cluster.power("kill", "w1"))?;
    application.kubectl("delete networkpolicy allowed refused")?;
    println!("good and all attempts of {pairs:?}: {shares:?}");
    let [refused, others @ ..] = shares;
    ensure!(refused.0 == 0, "connections have reached a server that their policy does not allow");
    // Kubernetes alone gives 50 % with two endpoints, and the client's retransmissions alone 96.9 %.
    ensure!(others.iter().all(|share| share.percent() >= 99.0), "{others:?}");
    Ok(())
}

/// CloudNativePG promotes a replica when the primary is not Ready, and relies on its liveness probe to stop it before.
fn cable(scene @ Scene { cluster, application }: &Scene) -> Result<()> {
    let mut primary = diary::workload("StatefulSet", "primary", "w2", &["0"]);
    primary["spec"]["template"]["spec"]["containers"][0]["livenessProbe"] =
        json!({ "tcpSocket": { "host": "10.77.0.10", "port": 6443 }, "timeoutSeconds": 2 });
    let mut singleton = diary::workload("Deployment", "single", "w2", &["0"]);
    singleton["spec"]["strategy"] = json!({ "type": "Recreate" });
    [primary, singleton].iter().try_for_each(|workload| diary::start(cluster, workload))?;
    let pods = || application.kubectl("get pods --selector=app=single --output=name");
    let before = pods()?;
    cluster.fault("w2", &["cut"])?;
    sleep(Duration::from_secs(45));
    let lost = scene.lost("w2")?.as_duration().as_secs_f64();
    cluster.fault("w2", &["--clear"])?;
    application.settle()?;
    let entries = diary::read(cluster, "primary", &["w2"])?;
    let fenced =
        entries.iter().find(|entry| entry.what == "SIGTERM").context("the primary has not stopped")?.time;
    let (margin, after) = (lost - fenced, pods()?);
    application.kubectl("delete statefulset/primary deployment/single")?;
    ensure!(
        margin > 0.0 && after == before,
        "fenced {margin:.0} s before it was not Ready; {before} became {after}"
    );
    Ok(())
}

fn api_away(Scene { cluster, .. }: &Scene) -> Result<()> {
    let client = Client::admin(&cluster.files());
    let events = || {
        anyhow::Ok(
            client
                .lines("s1", &["events"])?
                .iter()
                .filter(|it| it["service"] == "kube-controller-manager" && it["to"] == "stopping")
                .count(),
        )
    };
    let before = events()?;
    client.reply("s1", &["services", "stop", "kube-apiserver"])?;
    sleep(Duration::from_secs(30));
    client.reply("s1", &["services", "start", "kube-apiserver"])?;
    cluster.node_ready("s1", TIMEOUT)?;
    ensure!(events()? == before, "the controller manager was restarted");
    Ok(())
}

fn preset(scene @ Scene { cluster, application }: &Scene) -> Result<()> {
    changes::describe(
        cluster,
        &diary::description().replace("[kubernetes]", "[kubernetes]\nfast-failover = true"),
    )?;
    changes::change(cluster, &["apply"])?;
    // Only new pods get the shorter toleration.
    application.kubectl("delete pods --selector=app=app")?;
    let noticed = application.during(&["w2"], || {
        let killed = cluster.power("kill", "w2").map(|()| Timestamp::now())?;
        println!("w2 is not Ready after {:#}", scene.lost("w2")?.duration_since(killed));
        application.kubectl("wait deployment/app --for jsonpath={.status.readyReplicas}=2")?;
        // By default, this takes five minutes.
        application
            .kubectl("wait deployment/app --for jsonpath={.status.readyReplicas}=3 --timeout 3m")
            .map(drop)
    })?;
    ensure!(noticed.replaced.is_some(), "{noticed:?}");
    cluster.power("start", "w2")?;
    application.settle().map(drop)
}
