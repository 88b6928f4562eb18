//! Changes of a running cluster: `slipway cluster apply`, `renew` and `rotate`, with a client that stays connected.
//!
//! The tests share a cluster of their own and run in order.

use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};
use e2e::api::{Client, FOREIGN_CA};
use e2e::changes::{add, change, describe};
use e2e::cluster::Cluster;
use e2e::descriptions::SECOND_WORKER;
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, disks, echo, expect, shared};
use libtest_mimic::{Failed, Trial};
use serde_json::Value;

use super::own_objects;

const DEMO: &str = include_str!("../../../profiles/examples/demo.toml");

/// The cluster agent looks for old CAs every ten minutes.
const SESSION: Duration = Duration::from_secs(660);

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("lifecycle::apply_and_rotate::{name}"), move || on_cluster(test))
    };
    vec![
        trial(
            "own_objects_are_there_at_the_first_boot_and_follow_their_file",
            own_objects::follow_their_file,
        ),
        trial("workers_are_removed_added_and_labelled_while_a_client_stays_connected", changed_workers),
        trial("renewed_machines_have_new_configs_and_certificates", renewed),
        trial("secrets_get_another_key_while_a_client_stays_connected", rotated_encryption),
        trial("tokens_of_service_accounts_are_valid_until_their_key_is_dropped", rotated_service_accounts),
        trial("all_cas_are_replaced_while_a_client_reads", rotated_cas),
    ]
}

fn on_cluster(test: fn(&Cluster) -> Result<()>) -> Result<(), Failed> {
    let boot = || own_objects::boot(&format!("{DEMO}{SECOND_WORKER}"));
    shared::run(module_path!(), boot, test)
}

/// A kubectl that watches ConfigMaps over one connection.
struct Watch {
    kubectl: Child,
    lines: BufReader<ChildStdout>,
}

impl Watch {
    fn start(cluster: &Cluster) -> Result<Self> {
        let args =
            ["lab", "kubectl", cluster.lab(), "--", "get", "configmaps", "--watch", "--output", "name"];
        let mut kubectl = cli::command(args)?.stdout(Stdio::piped()).spawn().context("starting kubectl")?;
        let lines = BufReader::new(kubectl.stdout.take().context("reading the output of kubectl")?);
        let mut watch = Self { kubectl, lines };
        // Every namespace has this one.
        watch.wait_for("kube-root-ca.crt")?;
        Ok(watch)
    }

    fn wait_for(&mut self, name: &str) -> Result<()> {
        let mut line = String::new();
        while !line.contains(name) {
            line.clear();
            let length = self.lines.read_line(&mut line).context("reading the output of kubectl")?;
            ensure!(length > 0, "the watch ended before it showed {name}");
        }
        Ok(())
    }

    /// The watch must show an object that is created now.
    fn check_connection(mut self, cluster: &Cluster, name: &str) -> Result<()> {
        cluster.kubectl(&["create", "configmap", name])?;
        self.wait_for(name)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.kubectl.kill();
        let _ = self.kubectl.wait();
    }
}

fn changed_workers(cluster: &Cluster) -> Result<()> {
    let watch = Watch::start(cluster)?;
    cluster.node_ready("w2", TIMEOUT)?;

    // The labels are for w1, which is the only worker of the demo.
    let labelled =
        DEMO.replacen("role = \"worker\"", "role = \"worker\"\nzone = \"a\"\nlabels = { disk = \"ssd\" }", 1);
    describe(cluster, &labelled)?;
    let planned = change(cluster, &["apply", "--dry-run"])?;
    ensure!(planned.contains("w2: removed") && planned.contains("disk = \"ssd\""), "{planned}");
    let config =
        fs::read_to_string(cluster.files().join("machines/w2.slipway")).context("reading a config")?;
    let signature = config.lines().nth(2).context("the config has no signature")?;
    let disk = disks::data_disk(cluster, "w2")?;
    ensure!(disks::contains(&disk, signature)?, "w2 has not stored its config");
    let applied = change(cluster, &["apply", "--reset"])?;
    ensure!(applied.contains("w2: removed; removes its data and shuts down"), "{applied}");
    cluster.wait_until_off("w2", TIMEOUT)?;
    ensure!(!disks::contains(&disk, signature)?, "w2 has kept its config");
    wait::until("the Node of w2 is deleted and w1 has its labels", TIMEOUT, || {
        let nodes = cluster.get(&["nodes"])?;
        let nodes = nodes["items"].as_array().context("no list of nodes")?;
        let labels = nodes
            .iter()
            .find(|node| node["metadata"]["name"] == "w1")
            .map(|node| &node["metadata"]["labels"]);
        let labels = labels.context("w1 has no Node")?;
        ensure!(nodes.iter().all(|node| node["metadata"]["name"] != "w2"), "w2 still has a Node");
        ensure!(labels["disk"] == "ssd" && labels["topology.kubernetes.io/zone"] == "a", "{labels}");
        Ok(())
    })?;

    let plan = format!("{labelled}{SECOND_WORKER}taints = [\"gpu=yes:NoSchedule\"]\n");
    add(cluster, &plan, "w2")?;
    let node = cluster.node_ready("w2", TIMEOUT)?;
    let taints = node["spec"]["taints"].to_string();
    ensure!(taints.contains("gpu"), "the taints of w2 are {taints}");
    let applied = wait::until("all machines are healthy", TIMEOUT, || change(cluster, &["apply"]))?;
    ensure!(applied.contains("no changes") && applied.contains("w2: has config"), "{applied}");
    watch.check_connection(cluster, "after-apply")
}

fn renewed(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    let state = || -> Result<(u64, String)> {
        let serial = client.reply("w1", &["config", "running"])?["serial"].as_u64().context("no serial")?;
        let reply = client.reply("w1", &["certs"])?;
        let mut certificates = reply["certificates"].as_array().into_iter().flatten();
        let own = certificates.find(|certificate| certificate["name"] == "api/tls").context("no api/tls")?;
        ensure!(own["renews_itself"] == false, "{own}");
        Ok((serial, own["expires"].to_string()))
    };
    let credentials =
        || fs::read_to_string(cluster.files().join("admin.kubeconfig")).context("reading admin.kubeconfig");
    let (before, old) = (state()?, credentials()?);
    change(cluster, &["renew"])?;
    let after = state()?;
    // Certificates of the node API last as long as their CA.
    ensure!(after.0 > before.0 && after.1 >= before.1, "{before:?} became {after:?}");
    ensure!(credentials()? != old, "the administrator's credentials are the old ones");
    cluster.node_ready("w1", TIMEOUT).map(drop)
}

fn rotated_encryption(cluster: &Cluster) -> Result<()> {
    let watch = Watch::start(cluster)?;
    cluster.kubectl(&["create", "secret", "generic", "kept", "--from-literal=text=marker"])?;
    change(cluster, &["rotate", "encryption"])?;
    let secret = cluster.get(&["secret", "kept"])?;
    // `marker` in base64.
    ensure!(secret["data"]["text"] == "bWFya2Vy", "{secret}");
    let disk = disks::data_disk(cluster, "etcd1")?;
    wait::until("Secrets on etcd's disk have the second key", TIMEOUT, || {
        ensure!(disks::contains(&disk, "k8s:enc:secretbox:v1:key2:")?, "the key is not in use");
        Ok(())
    })?;
    watch.check_connection(cluster, "after-rotation")
}

fn rotated_service_accounts(cluster: &Cluster) -> Result<()> {
    let review = cluster.files().join("review.json");
    let create = ["create", "--raw", "/apis/authentication.k8s.io/v1/tokenreviews", "--filename"];
    let is_valid = |token: &str| -> Result<bool> {
        let request = serde_json::json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": { "token": token },
        });
        fs::write(&review, request.to_string()).context("writing a TokenReview")?;
        let answer = cluster.kubectl(&[&create[..], &[&review.to_string_lossy()]].concat())?;
        let answer: Value = serde_json::from_str(&answer).context("parsing a TokenReview")?;
        Ok(answer["status"]["authenticated"] == true)
    };
    // The load balancer needs a moment to find the only API server again.
    let new_token =
        || wait::until("there is a token", TIMEOUT, || cluster.kubectl(&["create", "token", "default"]));
    let old = new_token()?;
    change(cluster, &["rotate", "service-account"])?;
    let new = new_token()?;
    ensure!(is_valid(&old)? && is_valid(&new)?, "a token was refused after the first run");
    let early = change(cluster, &["rotate", "service-account"]);
    expect::error(early, "pods may have tokens of the old key")?;

    let secrets = cluster.files().join("secrets.toml");
    let text = fs::read_to_string(&secrets).context("reading secrets.toml")?;
    let a_day_later = text.lines().map(|line| match line.split_once(" = ") {
        Some((key @ "old-service-account-key-until", _)) => format!("{key} = \"2026-01-01T00:00:00Z\"\n"),
        _ => format!("{line}\n"),
    });
    fs::write(&secrets, a_day_later.collect::<String>()).context("writing secrets.toml")?;
    change(cluster, &["rotate", "service-account"])?;
    new_token()?;
    ensure!(is_valid(&new)? && !is_valid(&old)?, "the old key still counts");
    cluster.node_ready("w1", TIMEOUT).map(drop)
}

fn rotated_cas(cluster: &Cluster) -> Result<()> {
    cluster.apply(echo::PODS)?;
    for pod in ["echo", "client"] {
        cluster.pod_ready(pod, TIMEOUT)?;
    }
    let old = kubeconfig(cluster)?;
    let identities = cluster.files().join("node-api");
    for extension in ["crt", "key"] {
        let copy = |from: &str, to: &str| {
            fs::copy(
                identities.join(from).with_extension(extension),
                identities.join(to).with_extension(extension),
            )
        };
        copy("admin", "old").context("copying the administrator's certificate")?;
    }
    let old_client = Client::admin(&cluster.files()).with_identity("old");
    old_client.reply("w1", &["version"])?;

    while_reading(cluster, || {
        change(cluster, &["rotate", "ca"])?;
        old_client.reply("w1", &["version"])?;
        change(cluster, &["rotate", "ca"]).map(drop)
    })?;

    old_client.gets_tls_alert("w1", &FOREIGN_CA)?;
    let mut mixed = kubeconfig(cluster)?;
    mixed["users"] = old["users"].clone();
    let file = cluster.files().join("old.kubeconfig");
    fs::write(&file, mixed.to_string()).context("writing the old credentials")?;
    let refused = cluster.kubectl(&["--kubeconfig", &file.to_string_lossy(), "get", "nodes"]);
    let refused = refused.err().context("the API server accepts the old certificate")?.to_string();
    ensure!(refused.contains("logged in"), "{refused}");

    // The DNS server has run all the time. It learns about a new Service from the API.
    cluster.kubectl(&["expose", "pod", "echo", "--name=new", "--port=80", "--target-port=8080"])?;
    wait::until("a pod resolves the name of a new Service", TIMEOUT, || {
        let url = "http://new.default.svc.cluster.local/";
        cluster.kubectl(&["exec", "client", "--", "/http-echo", "get", url])
    })?;
    wait::until("extension API servers trust only the new CAs", SESSION, || {
        let map =
            cluster.get(&["configmap", "extension-apiserver-authentication", "--namespace=kube-system"])?;
        let count = map.to_string().matches("BEGIN CERTIFICATE").count();
        ensure!(count == 2, "they trust {count} CAs");
        Ok(())
    })
}

/// The kubeconfig of the lab, with its forwarded port.
fn kubeconfig(cluster: &Cluster) -> Result<Value> {
    let status = cli::run(["lab", "status", cluster.lab(), "--json"])?;
    let status: Value = serde_json::from_str(&status).context("parsing the status of the lab")?;
    let path = status["kubeconfig"].as_str().context("the lab has no kubeconfig")?;
    let text = fs::read_to_string(path).with_context(|| format!("reading {path}"))?;
    serde_json::from_str(&text).with_context(|| format!("parsing {path}"))
}

/// Requests fail while the only control plane restarts its API server, but never because of a certificate.
fn while_reading(cluster: &Cluster, change: impl FnOnce() -> Result<()>) -> Result<()> {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let reads = scope.spawn(|| -> Result<()> {
            while !done.load(Ordering::Relaxed) {
                if let Err(error) = cluster.kubectl(&["get", "nodes"]) {
                    let text = format!("{error:#}");
                    let is_refused = ["certificate", "logged in"].iter().any(|word| text.contains(word));
                    ensure!(!is_refused, "{text}");
                }
                thread::sleep(Duration::from_secs(1));
            }
            Ok(())
        });
        let changed = change();
        done.store(true, Ordering::Relaxed);
        reads.join().map_err(|_| anyhow!("a client panicked"))??;
        changed
    })
}
