//! A machine of an earlier release upgrades to today's version and returns, without losing anything.

mod disks;
mod volumes;

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::application::Application;
use e2e::checkout::{add_broken_service, copy_checkout};
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::console::{UP, restart};
use e2e::descriptions::encrypted;
use e2e::earlier_release::Release;
use e2e::machine::Setup;
use e2e::{changes, diary, rolling_upgrade, shared, wait};
use libtest_mimic::Trial;
use serde_json::{Value, json};

/// The commit of each release, and its description of a cluster on one machine.
const RELEASES: [(&str, &str); 3] = [
    (FIRST, "builder/src/cluster/single.toml"),
    (SECOND, "profiles/examples/single.toml"),
    ("fa05ca76", "profiles/examples/single.toml"),
];
/// Its machines refuse settings that they do not know.
const FIRST: &str = "35c7354";
const SECOND: &str = "45bfc02e";
const TIMEOUT: Duration = Duration::from_secs(900);
const DATA: &str = r#"
apiVersion: v1
kind: Secret
metadata: { name: kept }
stringData: { password: sample }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: kept }
spec:
  selector: { matchLabels: { app: kept } }
  template:
    metadata: { labels: { app: kept } }
    spec: { containers: [{ name: kept, image: "slipway.local/http-echo:1", imagePullPolicy: Never }] }
"#;
/// A setting that the first release does not know.
const SETTING: &str = "\n[kubernetes]\npod-security = \"privileged\"\n";
const KNOWN_SETTING: &str = "\n[system]\nsysctls = { 'vm.max_map_count' = 1048576 }\n";

pub fn trials() -> Vec<Trial> {
    let trial = |(commit, description)| {
        let name = format!("earlier_releases::a_machine_of_{commit}_upgrades_and_returns");
        shared::alone(&name, move || test(commit, description))
    };
    let refusal = shared::alone("earlier_releases::an_encrypted_machine_refuses_its_update", old_update);
    let cluster = shared::alone(
        "earlier_releases::a_cluster_of_fa05ca76_upgrades_and_returns_with_running_pods",
        running_pods,
    );
    RELEASES.map(trial).into_iter().chain([refusal, cluster]).chain(disks::trials()).collect()
}

/// What an upgrade must not change.
fn data(cluster: &Cluster) -> Result<Value> {
    let node = cluster.node_ready("s1", TIMEOUT)?;
    cluster.kubectl(&["rollout", "status", "deployment/kept", "--timeout=15m"])?;
    let secret = cluster.get(&["secret", "kept"])?;
    let certificates = cli::run(["certs", "--json", "--cluster", &text(&cluster.files())])?;
    let certificates: Value = serde_json::from_str(&certificates).context("reading certificates")?;
    let certificates = certificates[0]["reply"]["certificates"].as_array().into_iter().flatten();
    // The machine makes the others at each boot.
    let is_stored =
        |name: &&Value| ["api/tls", "pki/kubelet-client"].iter().any(|stored| name["name"] == *stored);
    Ok(json!({
        "node": node["metadata"]["uid"],
        "machine-id": node["status"]["nodeInfo"]["machineID"],
        "secret": [&secret["metadata"]["uid"], &secret["data"]],
        "certificates": certificates.filter(is_stored).collect::<Vec<_>>(),
    }))
}

/// Runs `slipway`, which has to fail for this reason.
fn refused(arguments: &[&str], reason: &str) -> Result<()> {
    let output = cli::attempt(arguments)?;
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    ensure!(!output.status.success() && printed.contains(reason), "slipway {arguments:?} prints {printed}");
    Ok(())
}

fn test(commit: &str, description: &str) -> Result<()> {
    let release = Release::build(commit)?;
    let work = tempfile::tempdir().context("creating a directory for images")?;
    let path = |name: &str| text(&work.path().join(name));
    let images = path("images");
    // Later releases share compiled crates with today's images.
    let options: &[&str] = if commit == FIRST { &["--dev"] } else { &[] };
    release.slipway(&[&["build", "single", "--artifact", "disk", "--out", &images], options].concat())?;
    cli::run(["build", "--component", "kernel-um", "--component", "kubectl", "--out", &images])?;
    let build = ["build", "single", "--artifact", "update", "--out"];
    cli::run([&build[..], &[&path("today")]].concat())?;

    let description = fs::read_to_string(release.root.join(description));
    let description = description.context("reading the description of a cluster")?;
    // The release's own command uses the directory, too.
    let options =
        ["--driver", "uml", "--boot", "disk", "--images", &images, "--timeout", "900", "--lab-only"];
    let cluster = Cluster::boot_made(&description, &options, |description, files| {
        release.slipway(&["cluster", "new", description, "--output", files])
    })?;
    wait::until("the data is created", TIMEOUT, || cluster.apply(DATA))?;
    let before = data(&cluster)?;
    let files = text(&cluster.files());
    let of_machine = ["--node", "s1", "--cluster", &files];
    let rollback = [&["rollback"], &of_machine[..]].concat();
    let (today, broken) = (path("today/single/single.update"), path("broken/single/single.update"));
    let describe = |text: &str| {
        fs::write(Path::new(&files).join("cluster.toml"), text).context("changing the description")
    };

    // The API server of a busy computer may need longer than the command waits.
    let apply = || {
        let attempt = || cli::run(["cluster", "apply", &files]);
        attempt().inspect_err(|error| println!("the first attempt failed: {error:#}")).or_else(|_| attempt())
    };

    let setting = if commit == FIRST { SETTING } else { KNOWN_SETTING };
    describe(&format!("{description}{setting}"))?;
    if commit == FIRST {
        refused(&["cluster", "apply", &files], "does not know `kubernetes`: upgrade the machine")?;
    } else {
        apply()?;
    }
    cli::run([&["upgrade", &today], &of_machine[..]].concat())?;
    ensure!(data(&cluster)? == before, "the upgrade has changed {before}");
    apply()?;
    if commit == FIRST {
        let reason =
            "cannot read this machine's config, which has settings of later versions: cluster.kubernetes";
        refused(&rollback, reason)?;
    }

    describe(&description)?;
    apply()?;
    release.slipway(&["cluster", "renew", &files])?;
    let renewed = data(&cluster)?;
    cli::run(&rollback)?;
    ensure!(data(&cluster)? == renewed, "the return has changed {renewed}");
    cli::run(["cluster", "renew", &files])?;

    let checkout = work.path().join("checkout");
    copy_checkout(&checkout)?;
    add_broken_service(&checkout, "control-plane", 3)?;
    cli::run([&build[..], &[&path("broken"), "--root", &text(&checkout)]].concat())?;
    let renewed = data(&cluster)?;
    refused(&[&["upgrade", &broken], &of_machine[..]].concat(), "went back to version")?;
    ensure!(data(&cluster)? == renewed, "the failed upgrade has changed {renewed}");
    Ok(())
}

/// With several nodes, containerd has recorded a wrapper of runc for each container. Today's images lack it.
fn running_pods() -> Result<()> {
    let (release, work) = (Release::build("fa05ca76")?, tempfile::tempdir()?);
    let images = text(&work.path().join("images"));
    release.slipway(&["build", "single", "worker", "--artifact", "disk", "--out", &images])?;
    cli::run(["build", "--component", "kernel-um", "--component", "kubectl", "--out", &images])?;
    let updates = rolling_upgrade::build(&work.path().join("today"), &["single", "worker"], &[])?;
    let description = diary::description().replace("[kubernetes]", "[kubernetes]\nfast-failover = true");
    let options = ["--driver", "uml", "--boot", "disk", "--images", &images, "--timeout", "900"];
    let without_w2 = description.rsplit_once("[[machine]]").unwrap_or_default().0;
    let cluster = &Cluster::boot_made(without_w2, &options, |description, files| {
        release.slipway(&["cluster", "new", description, "--output", files])
    })?;
    let (client, application) =
        (Client::admin(&cluster.files()), Application::start(|words| cli::command(words), cluster.lab(), 2)?);
    let works = |lease_seconds: u64| {
        application.settle()?;
        // These pods stay on their node during a drain, so they have containers of the other version.
        application.kubectl("delete pods --selector=app=watch --timeout=2m")?;
        ensure!(
            cluster
                .kubectl(&["get", "--raw", "/api/v1/nodes/w1/proxy/configz"])?
                .contains(&format!("DurationSeconds\":{lease_seconds}"))
        );
        application.settle().map(drop)
    };
    application.settle()?;
    cli::run(rolling_upgrade::upgrade(cluster, &updates))?;
    // The release has left the key out of the configs.
    changes::change(cluster, &["apply"])?;
    works(12)?;
    client.text(&["rollback", "--all"])?;
    works(40)?;
    let printed = client.text(&["shutdown", "--all"])?;
    ensure!(printed.contains("its version cannot confirm"), "{printed}");
    Ok(())
}

/// A colleague with an older `slipway` builds an update. Its generation is the highest, but it cannot open the disks.
fn old_update() -> Result<()> {
    let mut setup = Setup::described("e2e-old-update", |demo| encrypted(demo, ""))?;
    setup.build_disk_image(&[])?;
    let path = |name| text(&setup.path(name));
    Release::build(SECOND)?.slipway(&["build", "lb", "--artifact", "update", "--out", &path("old")])?;
    let machine = setup.boot_from_disk()?;
    machine.wait_for_line(&[UP], 0)?;
    refused(
        &["upgrade", &path("old/lb/lb.update"), "--node=lb1", "--force", "--cluster", &path("cluster")],
        "is too old for this machine's encrypted or mirrored disks",
    )?;
    // The refused system is on the disk by now, and would not print this line.
    restart(&machine, "locked: ", || Ok(()))
}
