//! Checks that `slipway lab load` gives an image to all workers.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cli;
use crate::cluster::Cluster;
use crate::wait::{self, TIMEOUT};

pub fn loaded_image(cluster: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory for the image")?;
    // The image contains only kubectl, a static program. It has more names than a kubelet pulls at once.
    let shell = r#"tar --create --file layer.tar --directory "$1" kubectl
        digest=$(sha256sum layer.tar | cut -d ' ' -f 1)
        echo '{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:'$digest'"]}}' > config.json
        tags=$(seq --separator , --format '"loaded:%g"' 12)
        echo '[{"Config":"config.json","RepoTags":['$tags'],"Layers":["layer.tar"]}]' > manifest.json
        tar --create --file image.tar layer.tar config.json manifest.json"#;
    let tools = cli::root().join("out/tools");
    let status = std::process::Command::new("sh")
        .args(["-ec", shell, "sh"])
        .arg(&tools)
        .current_dir(directory.path())
        .status()
        .context("creating an image")?;
    ensure!(status.success(), "creating an image: tar ended with {status}");
    let image = directory.path().join("image.tar");
    load_within_the_kubelets_limit(cluster, &image.to_string_lossy())?;
    let workers = ["w1", "w2"];
    for worker in workers {
        let node = format!(r#"--overrides={{"spec":{{"nodeName":"{worker}"}}}}"#);
        let run = ["run", worker, "--image=loaded:12", "--image-pull-policy=Never", "--restart=Never", &node];
        cluster.kubectl(&[&run[..], &["--command", "--", "/kubectl", "version", "--client"]].concat())?;
    }
    for worker in workers {
        wait::until(&format!("the pod on {worker} succeeds"), TIMEOUT, || {
            let pod = cluster.get(&["pod", worker])?;
            ensure!(pod["status"]["phase"] == "Succeeded", "its status is {}", pod["status"]);
            Ok(())
        })?;
    }
    cluster.kubectl(&["delete", "pod", "w1", "w2"]).map(drop)
}

/// A pod that pulls more images than the kubelet allows at once starts only by luck, so the outcome of one load proves little.
fn load_within_the_kubelets_limit(cluster: &Cluster, image: &str) -> Result<()> {
    let raw = |path: &str| cluster.kubectl(&["get", "--raw", path]);
    let settings: Value = serde_json::from_str(&raw("/api/v1/nodes/w1/proxy/configz")?)?;
    let burst = settings["kubeletconfig"]["registryBurst"].as_u64().context("the kubelet names no limit")?;
    let sets = "/apis/apps/v1/namespaces/kube-system/daemonsets";
    let before: Value = serde_json::from_str(&raw(sets)?)?;
    let since = before["metadata"]["resourceVersion"].as_str().context("the list has no version")?;
    cli::run(["lab", "load", "--lab", cluster.lab(), image])?;
    let events = raw(&format!("{sets}?watch=true&timeoutSeconds=2&resourceVersion={since}"))?;
    let events = events.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let volumes =
        |event: &Value| event["object"]["spec"]["template"]["spec"]["volumes"].as_array().map(Vec::len);
    let pulls: Vec<usize> =
        events.iter().filter(|event| event["type"] == "ADDED").filter_map(volumes).collect();
    ensure!(pulls.iter().sum::<usize>() as u64 > burst, "the image has too few names: {pulls:?}");
    ensure!(
        pulls.iter().all(|count| *count as u64 <= burst),
        "the kubelet allows {burst} pulls, not {pulls:?}"
    );
    Ok(())
}
