//! Puts local images on the nodes of a running lab.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use fleet::pods::{self, Phase, Pod};
use indicatif::HumanBytes;
use kube::objects::{self, List};
use lab_registry::ImageStore;
use lab_registry::archive::Archive;
use lab_registry::room::{self, Before};
use progress::{Amount, Outcome, Progress};
use serde_json::json;

use crate::Lab;

/// In every image that runs pods.
const PAUSE_IMAGE: &str = "registry.k8s.io/pause:3.10.2";
const PULL_TIMEOUT: &str = "--timeout=5m";
/// The kubelet refuses more than 10 pulls at once and 5 a second, and each attempt to start a pod pulls all its volumes
/// again. So a pod with many of them may never start.
const PULLS_PER_POD: usize = 5;

/// Returns the names of the images in the archives.
pub fn images(lab: &Lab, archives: &[PathBuf], progress: &Progress) -> Result<Vec<String>> {
    lab.open()?;
    let store = ImageStore::of(lab.dir.path());
    let before = Before::new(&store)?;
    let mut loaded = Vec::new();
    for path in archives {
        let loading = || format!("loading {}", path.display());
        let task = progress.task("load", &path.display().to_string(), Amount::Unknown);
        let advance = |bytes| task.advance(bytes);
        let archive = Archive::open(path, &store, &advance).with_context(loading)?;
        let names = archive.import(&store, &advance).with_context(loading)?;
        task.finish(Outcome::Done(String::new()));
        loaded.extend(names);
    }
    if let Err(error) = check_room(lab, before.needed(&store)?) {
        before.restore(&store)?;
        return Err(error);
    }
    let names: Vec<String> = loaded.iter().flat_map(|name| names_in_pods(name)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let task = progress.task("pull", "on all nodes", Amount::Steps(names.len() as u64));
    for (number, batch) in names.chunks(PULLS_PER_POD).enumerate() {
        pull(lab, number, batch).with_context(|| format!("pulling {} on all nodes", batch.join(", ")))?;
        task.advance(batch.len() as u64);
    }
    task.finish(Outcome::Done(String::new()));
    Ok(loaded)
}

/// Fails if images of `needed` bytes do not fit on a node.
fn check_room(lab: &Lab, needed: u64) -> Result<()> {
    let nodes = kubectl(lab, &["get", "nodes", "--output=name"], "").context("listing the nodes")?;
    for node in nodes.lines().filter_map(|line| line.strip_prefix("node/")) {
        let summary =
            kubectl(lab, &["get", "--raw", &format!("/api/v1/nodes/{node}/proxy/stats/summary")], "");
        // A node that is down does not pull images, either.
        match summary.and_then(|summary| room::free(&summary)) {
            Ok(free) => ensure!(
                needed <= free,
                "the images need {} on each node, and {node} has {} for them: start the lab with a larger disk \
                 (--data-disk {node}=FILE)",
                HumanBytes(needed),
                HumanBytes(free)
            ),
            Err(error) => tracing::debug!(node, %error, "not checking for free space"),
        }
    }
    Ok(())
}

/// The names that pods may use for an image. The kubelet remembers for each of them that all pods may use the image.
fn names_in_pods(name: &str) -> Vec<String> {
    let short = ["docker.io/", "docker.io/library/"].into_iter().filter_map(|host| name.strip_prefix(host));
    let without_library = name.strip_prefix("docker.io/library/").map(|rest| format!("docker.io/{rest}"));
    std::iter::once(name).chain(short).map(str::to_owned).chain(without_library).collect()
}

/// Has every node pull the images from the lab's registry, so that pods can use them with any pull policy. The images are
/// volumes of a pod, so no program of theirs runs.
fn pull(lab: &Lab, batch: usize, images: &[&str]) -> Result<()> {
    let name = format!("lab-load-{}-{batch}", std::process::id());
    let volumes = images.iter().enumerate().map(|(number, image)| {
        // `Always` replaces an older image of the same name.
        json!({ "name": format!("image-{number}"), "image": { "reference": image, "pullPolicy": "Always" } })
    });
    let mounts = (0..images.len())
        .map(|number| json!({ "name": format!("image-{number}"), "mountPath": format!("/image-{number}") }));
    let labels = json!({ "app": name });
    let daemon_set = json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": { "name": name },
        "spec": {
            "selector": { "matchLabels": labels },
            "updateStrategy": { "rollingUpdate": { "maxUnavailable": "100%" } },
            "template": {
                "metadata": { "labels": labels },
                "spec": {
                    "automountServiceAccountToken": false,
                    "hostNetwork": true,
                    "terminationGracePeriodSeconds": 0,
                    "tolerations": [{ "operator": "Exists" }],
                    "containers": [{
                        "name": "pause",
                        "image": PAUSE_IMAGE,
                        "volumeMounts": mounts.collect::<Vec<_>>(),
                    }],
                    "volumes": volumes.collect::<Vec<_>>(),
                },
            },
        },
    });
    let set = format!("daemonset/{name}");
    kubectl(lab, &["create", "--filename=-"], &daemon_set.to_string())?;
    let pulled = kubectl(lab, &["rollout", "status", &set, PULL_TIMEOUT], "").map_err(|error| {
        let pods = kubectl(lab, &["get", "pods", &format!("--selector=app={name}"), "--output=json"], "");
        match pods.ok().and_then(|pods| waiting_nodes(&pods)) {
            Some(nodes) => error.context(nodes),
            None => error,
        }
    });
    kubectl(lab, &["delete", &set, "--wait=false"], "")?;
    pulled.map(drop)
}

/// Says for a list of pods on which nodes they have not started, and why.
fn waiting_nodes(list: &str) -> Option<String> {
    let list: List<objects::Pod> = serde_json::from_str(list).ok()?;
    let describe = |pod: Pod| match pod.phase {
        Phase::Starting(why) | Phase::Failing(why) => {
            Some(format!("{}: {why}", pod.node.as_deref().unwrap_or("a node")))
        }
        Phase::Running | Phase::Done | Phase::Terminating => None,
    };
    let nodes: Vec<String> = list.items.iter().map(pods::summarise).filter_map(describe).collect();
    (!nodes.is_empty()).then(|| format!("waiting for {}", nodes.join("; ")))
}

/// Returns the output.
fn kubectl(lab: &Lab, args: &[&str], input: &str) -> Result<String> {
    let mut command = lab.kubectl()?;
    command.args(["--namespace=kube-system"]).args(args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("starting kubectl")?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes()).context("writing to kubectl")?;
    }
    let output = child.wait_with_output().context("waiting for kubectl")?;
    if !output.status.success() {
        bail!("kubectl {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_may_use_the_short_names_of_images() {
        let names = names_in_pods;
        assert_eq!(
            names("docker.io/library/web:1"),
            ["docker.io/library/web:1", "library/web:1", "web:1", "docker.io/web:1"]
        );
        assert_eq!(names("docker.io/me/web:1"), ["docker.io/me/web:1", "me/web:1"]);
        assert_eq!(names("registry.example/web:1"), ["registry.example/web:1"]);
    }

    #[test]
    fn a_timeout_names_the_nodes_that_wait_and_their_reasons() {
        let pod = |node, status| json!({ "spec": { "nodeName": node }, "status": status });
        let waiting =
            json!([{ "state": { "waiting": { "reason": "ErrImagePull", "message": "no space" } } }]);
        let running = pod("cp1", json!({ "phase": "Running" }));
        let pods = json!({ "items": [
            running,
            pod("w1", json!({ "phase": "Pending", "containerStatuses": waiting })),
            pod("w2", json!({ "phase": "Pending", "conditions": [{ "type": "PodScheduled", "status": "True" }] })),
        ]});
        assert_eq!(
            waiting_nodes(&pods.to_string()).unwrap(),
            "waiting for w1: ErrImagePull: no space; w2: its kubelet has not started it"
        );
        assert_eq!(waiting_nodes(&json!({ "items": [running] }).to_string()), None);
    }
}
