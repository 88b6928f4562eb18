//! Applications go on when a node fails or reboots, and healthy pods stay.
//!
//! The tests share a cluster with one control plane, and run in order.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::application::Application;
use e2e::cluster::Cluster;
use e2e::nodes::rebooted;
use e2e::wait::{self, TIMEOUT};
use e2e::{changes, cli, shared};
use libtest_mimic::Trial;

/// Longer than Kubernetes waits for a node.
const LONG: Duration = Duration::from_secs(70);
const OUR_VERDICT: &str = "answers no control plane";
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
    /// Waits until the Node is not Ready, and returns the reason.
    fn verdict(&self, node: &str) -> Result<String> {
        let query = r#"jsonpath={.status.conditions[?(@.status=="Unknown")].message}"#;
        wait::until(&format!("{node} is lost"), TIMEOUT, || {
            let message = self.cluster.kubectl(&["get", "node", node, "--output", query])?;
            ensure!(!message.is_empty(), "it is Ready");
            Ok(message)
        })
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
        trial("no_request_fails_while_a_worker_reboots_with_or_without_a_drain", reboots),
        trial("pods_leave_a_lost_worker_and_a_stateful_one_follows_on_request", lost_worker),
        trial("a_worker_serves_again_after_its_cable_was_out", cable),
        trial("no_pod_leaves_its_service_while_the_api_is_away", api_away),
        trial("one_key_leaves_lost_workers_to_kubernetes", slow_links),
    ]
}

fn description() -> String {
    let single = include_str!("../../../profiles/examples/single.toml").replace("metrics-server = true", "");
    let worker = |n| format!("[[machine]]\nname = 'w{n}'\nrole = 'worker'\naddress = '10.77.0.1{n}'\n");
    format!("{single}{}{}", worker(1), worker(2))
}

fn boot() -> Result<Scene> {
    let cluster = Cluster::boot_with(&description(), &["--driver", &cli::driver(), "--timeout", "600"])?;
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
        ensure!(noticed.replaced.is_some() && noticed.failures.is_empty(), "{noticed:?}");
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
    let noticed = application.during(&["w1"], || {
        cluster.power("kill", "w1")?;
        ensure!(scene.verdict("w1")?.contains(OUR_VERDICT));
        application.kubectl("wait deployment/app --for jsonpath={.status.readyReplicas}=2")?;
        application
            .kubectl("wait deployment/app --for jsonpath={.status.readyReplicas}=3 --timeout 2m")
            .map(drop)
    })?;
    ensure!(!noticed.failures.is_empty(), "the clients have not used w1");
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

/// The kubelet takes back what the control plane has written.
fn cable(scene @ Scene { cluster, application }: &Scene) -> Result<()> {
    application.settle()?;
    cluster.fault("w2", &["cut"])?;
    ensure!(scene.verdict("w2")?.contains(OUR_VERDICT));
    cluster.fault("w2", &["--clear"])?;
    application.settle().map(drop)
}

fn api_away(scene: &Scene) -> Result<()> {
    let client = Client::admin(&scene.cluster.files());
    let noticed = scene.application.during(&[], || {
        client.reply("s1", &["services", "stop", "kube-apiserver"])?;
        sleep(LONG);
        client.reply("s1", &["services", "start", "kube-apiserver"]).map(|_| sleep(LONG))
    })?;
    ensure!(noticed.failures.is_empty(), "{noticed:?}");
    let status = client.reply("s1", &["status"])?;
    ensure!(status["services_good"] == status["services_wanted"], "{status}");
    Ok(())
}

fn slow_links(scene @ Scene { cluster, .. }: &Scene) -> Result<()> {
    changes::describe(
        cluster,
        &description().replace("[kubernetes]", "[kubernetes]\nfast-failover = false"),
    )?;
    changes::change(cluster, &["apply"])?;
    scene.application.settle()?;
    cluster.power("kill", "w2")?;
    let verdict = scene.verdict("w2")?;
    ensure!(verdict.contains("Kubelet stopped posting") && !verdict.contains(OUR_VERDICT), "{verdict}");
    Ok(())
}
