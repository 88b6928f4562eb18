//! After the snapshot, a node joins and a database moves to it.

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cli::text;
use e2e::cluster::Cluster;
use e2e::diary;
use e2e::wait::{self, TIMEOUT};
use serde_json::json;

const EVERYWHERE: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: echo }
spec:
  selector: { matchLabels: { app: echo } }
  template:
    metadata: { labels: { app: echo } }
    spec: { containers: [{ name: echo, image: slipway.local/http-echo:1 }] }
";

pub fn test() -> Result<()> {
    let cluster = &Cluster::boot(&diary::description())?;
    let (client, file) = (Client::admin(&cluster.files()), text(&cluster.files().with_file_name("snapshot")));
    let kubectl = |words: &str| cluster.kubectl(&Vec::from_iter(words.split(' ')));
    diary::prepare(cluster)?;
    cluster.power("stop", "w2")?;
    kubectl("delete node w2")?;
    cluster.apply(EVERYWHERE)?;
    let mut database = diary::workload("StatefulSet", "moved", "", &["12"]);
    database["spec"]["template"]["spec"]["nodeSelector"] = json!({ "db": "" });
    kubectl("label node w1 db=")?;
    diary::start(cluster, &database)?;
    client.text(&["etcd", "snapshot", &file])?;
    // It gets the next subnet now, and the first free one after the restore.
    cluster.power("start", "w2")?;

    for has_api in [true, false] {
        cluster.node_ready("w2", TIMEOUT)?;
        for words in ["label node w1 db-", "label node w2 db=", "delete pod moved-0"] {
            kubectl(words)?;
        }
        ensure!(cluster.pod_ready("moved-0", TIMEOUT)?["spec"]["nodeName"] == "w2");
        if !has_api {
            // Then w1 has both a pod to kill and one to start.
            diary::start(cluster, &diary::workload("StatefulSet", "newer", "w1", &["0"]))?;
            client.reply("s1", &["services", "stop", "kube-apiserver"])?;
        }
        let output = client.attempt(&["etcd", "restore", &file])?;
        let printed = String::from_utf8_lossy(&output.stderr);
        println!("{printed}");
        ensure!(output.status.success(), "{printed}");
        let problems = Vec::from_iter(
            [pod_answers(cluster), runs_once(cluster, has_api)].into_iter().filter_map(Result::err),
        );
        ensure!(problems.is_empty(), "{problems:?}");
        ensure!(printed.contains(" min ago)") && printed.contains("on 2 Nodes: s1, w1"), "{printed}");
        let way_back =
            printed.split(' ').find(|word| word.starts_with("--stored=")).unwrap_or("--no-way-back");
        client.text(&["etcd", "snapshot", way_back, &format!("{file}-{has_api}")])?;
    }
    Ok(())
}

/// At once, and from another node.
fn pod_answers(cluster: &Cluster) -> Result<()> {
    let pod = cluster.kubectl(&[
        "get",
        "pods",
        "--selector=app=echo",
        "--field-selector=spec.nodeName=w2",
        "--output=name",
    ])?;
    let path =
        format!("/api/v1/namespaces/default/pods/{}:8080/proxy/", pod.trim().trim_start_matches("pod/"));
    let answer = cluster.kubectl(&["get", "--raw", &path, "--request-timeout=10s"])?;
    ensure!(answer.contains("slipway ok"), "{answer}");
    Ok(())
}

fn runs_once(cluster: &Cluster, is_graceful: bool) -> Result<()> {
    let entries = wait::until("the database is back on w1", TIMEOUT, || {
        cluster.kubectl(&["exec", "moved-0", "--", "true"])?;
        diary::read(cluster, "moved", &["w1", "w2"])
    })?;
    let runs = Vec::from_iter(entries.chunk_by(|one, next| one.run == next.run).filter_map(<[_]>::last));
    ensure!(runs.len() == if is_graceful { 3 } else { 5 }, "the database has run twice: {runs:?}");
    ensure!(runs[1].what == "clean-end", "the database was killed: {runs:?}");
    Ok(())
}
