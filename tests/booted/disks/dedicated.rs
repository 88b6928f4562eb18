//! Volumes on disks of their own, and the health of disks.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::machine::Setup;
use e2e::wait::{self, TIMEOUT};
use e2e::{changes, postgres, shared, site_tools};
use libtest_mimic::Trial;
use serde_json::json;
use tempfile::TempDir;

/// With their GiB. The disks of User-mode Linux have no serial numbers.
const DISKS: [(&str, u64); 4] = [("system", 8), ("etcd", 2), ("containerd", 6), ("local", 1)];
const VOLUMES: &str = "volumes = { etcd.size = '2 GiB', containerd.size = '6 GiB', local.size = '1 GiB' }";

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster, &Path) -> Result<()>| {
        let test = move |scene: &(Cluster, TempDir)| test(&scene.0, scene.1.path());
        Trial::test(format!("disks::dedicated::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("a_local_volume_grows_up_to_its_disk", |cluster, _| grow(cluster)),
        trial("file_systems_are_trimmed_in_a_new_week", |cluster, _| trim(cluster)),
        trial("services_wait_for_their_disks_and_take_no_spare", missing),
        trial("an_edited_selector_replaces_a_lost_disk", replace),
        trial("a_reset_leaves_the_disks_of_volumes_until_they_are_wiped", |cluster, _| reset(cluster)),
    ]
}

pub fn on_qemu() -> Trial {
    shared::alone("disks::dedicated::nvme_and_sata_disks_report_their_health", || {
        ["nvme", "ahci"].into_iter().try_for_each(health)
    })
}

fn blank(path: &Path, gib: u64) -> Result<()> {
    Ok(File::create(path)?.set_len(gib << 30)?)
}

fn description() -> String {
    include_str!("../../../profiles/examples/single.toml").replace("metrics-server", "#") + VOLUMES
}

fn boot() -> Result<(Cluster, TempDir)> {
    let disks = tempfile::tempdir()?;
    DISKS.iter().try_for_each(|(name, gib)| blank(&disks.path().join(name), *gib))?;
    let options = DISKS.map(|(name, _)| format!("--data-disk=s1={}", disks.path().join(name).display()));
    let cluster = Cluster::boot_with(
        &description(),
        &Vec::from_iter(options.iter().map(String::as_str).chain(["--driver=uml"])),
    )?;
    postgres::start(&cluster)?;
    Ok((cluster, disks))
}

fn shows(text: &str, mut print: impl FnMut() -> Result<String>) -> Result<()> {
    wait::until(&format!("the output has {text:?}"), TIMEOUT, || {
        let output = print().unwrap_or_else(|error| error.to_string());
        ensure!(output.contains(text), "{output}");
        Ok(())
    })
}

fn grow(cluster: &Cluster) -> Result<()> {
    let request = |size: &str| {
        let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
        cluster.kubectl(&["patch", "pvc/data-db-0", "--patch", &patch.to_string()])
    };
    let write = || {
        cluster.kubectl(&[
            "exec",
            postgres::POD,
            "--",
            "/usr/bin/dash",
            "-c",
            "trap '/usr/bin/rm /data/fill' 0; /usr/bin/dd if=/dev/zero of=/data/fill bs=1M count=70",
        ])
    };
    request("2Gi")?;
    shows("the disk is too small", || cluster.kubectl(&["describe", "pvc"]))?;
    ensure!(write().is_err_and(|error| error.to_string().contains("quota exceeded")));
    request("900Mi")?;
    shows("900Mi", || cluster.kubectl(&["get", "pvc"]))?;
    write().map(drop)
}

fn trim(cluster: &Cluster) -> Result<()> {
    let container = json!({
        "name": "old", "image": "storage:1", "command": ["dash", "-c", "echo 1 > /host/slipway-trimmed"],
        "volumeMounts": [{ "name": "host", "mountPath": "/host" }],
    });
    let pod = json!({ "spec": { "containers": [container], "volumes": [{ "name": "host", "hostPath": { "path": "/var/lib" } }] } });
    cluster.kubectl(&[
        "run",
        "old",
        "--image=x",
        "--restart=Never",
        "--attach",
        "--rm",
        "--overrides",
        &pod.to_string(),
    ])?;
    let client = Client::admin(&cluster.files());
    client.reply("s1", &["services", "restart", "disks"])?;
    let paths = ["/state", "/var", "/var/lib/etcd", "/var/lib/containerd", "/var/volumes"];
    paths.iter().try_for_each(|path| shows(&format!("trimmed {path} "), || client.text(&["logs", "disks"])))
}

fn missing(cluster: &Cluster, disks: &Path) -> Result<()> {
    let (client, lost) = (Client::admin(&cluster.files()), [DISKS[1], DISKS[3]]);
    let away = |name| disks.join(format!("{name}.away"));
    cluster.power("kill", "s1")?;
    for (name, gib) in lost {
        fs::rename(disks.join(name), away(name))?;
        blank(&disks.join(name), gib)?;
    }
    cluster.power("start", "s1")?;
    for (name, _) in lost {
        shows(&format!("volume {name}: its disk is missing"), || client.text(&["status", "--json"]))?;
    }
    client.reply("s1", &["shutdown", "--force"])?;
    cluster.wait_until_off("s1", TIMEOUT)?;
    for directory in ["lib/etcd", "lib/containerd", "volumes"] {
        // DATA follows the table and STATE.
        let data = format!("{}?offset={}", disks.join("system").display(), 65 << 20);
        let files =
            site_tools::output(Command::new("debugfs").args(["-R", &format!("ls -p {directory}"), &data]))?;
        ensure!(files.trim().lines().count() == 2, "{directory} of DATA has {files}");
    }
    // They return in each other's place.
    fs::rename(away("etcd"), disks.join("local"))?;
    fs::rename(away("local"), disks.join("etcd"))?;
    cluster.power("start", "s1")?;
    wait::until("the database is back", TIMEOUT, || postgres::has_its_row(cluster))
}

fn replace(cluster: &Cluster, disks: &Path) -> Result<()> {
    let apply = |from, to| {
        changes::describe(cluster, &description().replace(from, to))
            .and_then(|()| changes::change(cluster, &["apply"]))
    };
    ensure!(apply("6 GiB", "7 GiB").is_err_and(|error| error.to_string().contains("detach that disk first")));
    cluster.power("kill", "s1")?;
    blank(&disks.join("containerd"), 7)?;
    cluster.power("start", "s1")?;
    shows("volume containerd: its disk is missing", || {
        Client::admin(&cluster.files()).text(&["status", "--json"])
    })?;
    ensure!(apply(VOLUMES, "").is_err_and(|error| error.to_string().contains("cannot move the volume etcd")));
    println!("{}", apply("6 GiB", "7 GiB")?);
    postgres::load_image(cluster)?;
    wait::until("the database is back", TIMEOUT, || postgres::has_its_row(cluster))
}

fn reset(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    client.text(&["reset", "s1", "--force", "--yes"])?;
    // The reason must outlast the alarm for a slow start.
    shows("wait-etcd: not ready after", || client.text(&["status", "--json"]))?;
    shows("holds the volume slipway-etcd and stays untouched", || client.text(&["status", "--json"]))
}

fn health(bus: &str) -> Result<()> {
    let setup = Setup::new("e2e-health")?;
    let machine = setup.boot_by_firmware(&[], &["--boot=disk", "--disk-bus", bus])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    shows("passed, ", || setup.client().text(&["disks", "--node=lb1"]))?;
    let reply = setup.client().reply("lb1", &["disks"])?;
    let mut all = reply["disks"].as_array().into_iter().flatten().map(|disk| &disk["health"]);
    let health = all.find(|health| health.is_object()).context("no disk has SMART")?;
    // The constants of QEMU's models.
    let (wear, celsius) = if bus == "nvme" { (Some(0), 50) } else { (None, 31) };
    ensure!(
        *health == json!({ "failing": false, "wear_percent": wear, "errors": 0, "celsius": celsius }),
        "{bus}: {health}"
    );
    Ok(())
}
