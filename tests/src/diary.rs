//! Stand-ins for databases, which write what happens to them into a file on their node. A lab has the host's time.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::pod_image::Layer;
use crate::wait::{self, TIMEOUT};

const IMAGE: &str = "test.local/diary:1";
/// After SIGTERM it works for `$1` seconds, and meanwhile connects to its storage at `$2`.
const SCRIPT: &str = r#"
run=$SRANDOM; note() { echo "$EPOCHREALTIME $0 $run $1" >>/d/diary; }
trap 'note SIGTERM; end=$((SECONDS + $1))' TERM
until [[ $end && $SECONDS -ge $end ]]; do
    if [[ $end && $2 ]] && ! timeout 2 bash -c ": >/dev/tcp/$2/8080"; then note lost-write; else note alive; fi
    sleep 1
done
note clean-end"#;

#[derive(Debug)]
pub struct Entry {
    /// Seconds since 1970.
    pub time: f64,
    /// Differs for each start of a container.
    pub run: String,
    pub what: String,
}

/// The description of `s1` and the workers `w1` and `w2`.
pub fn description() -> String {
    let single = include_str!("../../profiles/examples/single.toml").replace("metrics-server = true", "");
    let worker = |n| format!("[[machine]]\nname = 'w{n}'\nrole = 'worker'\naddress = '10.77.0.1{n}'\n");
    format!("{single}{}{}", worker(1), worker(2))
}

pub fn prepare(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["label", "namespace", "default", "pod-security.kubernetes.io/enforce=privileged"])?;
    Layer::of(&["e2e-userland", "e2e-files"])?.load(cluster, &[(IMAGE, json!({}))])
}

/// A workload with one pod that asks for 300 s to stop.
pub fn workload(kind: &str, name: &str, node: &str, arguments: &[&str]) -> Value {
    let command = [&["bash", "-c", SCRIPT, name], arguments].concat();
    let pod = json!({
        "nodeSelector": { "kubernetes.io/hostname": node },
        "terminationGracePeriodSeconds": 300,
        "volumes": [{ "name": "d", "hostPath": { "path": "/var/lib/diary", "type": "DirectoryOrCreate" } }],
        "containers": [{ "name": "c", "image": IMAGE, "command": command, "volumeMounts": [{ "name": "d", "mountPath": "/d" }] }],
    });
    let labels = json!({ "app": name });
    json!({
        "apiVersion": "apps/v1", "kind": kind, "metadata": { "name": name },
        "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } },
    })
}

pub fn start(cluster: &Cluster, workload: &Value) -> Result<()> {
    cluster.apply(&workload.to_string())?;
    let name = format!("{}/{}", workload["kind"], workload["metadata"]["name"]).replace('"', "");
    cluster.kubectl(&["rollout", "status", &name, "--timeout=4m"]).map(drop)
}

/// The entries of a workload on these nodes, oldest first.
pub fn read(cluster: &Cluster, name: &str, nodes: &[&str]) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for node in nodes {
        let reader = format!("reader-{node}");
        let text = wait::until("the diary is read", TIMEOUT, || {
            start(cluster, &workload("StatefulSet", &reader, node, &["0"]))?;
            cluster.kubectl(&["exec", &format!("{reader}-0"), "--", "cat", "/d/diary"])
        })?;
        for line in text.replace('\0', "").lines() {
            if let [time, own, run, what] = Vec::from_iter(line.split(' '))[..]
                && own == name
            {
                let time = time.parse().with_context(|| line.to_owned())?;
                entries.push(Entry { time, run: run.to_owned(), what: what.to_owned() });
            }
        }
    }
    entries.sort_by(|one, other| one.time.total_cmp(&other.time));
    Ok(entries)
}
