//! Encrypted volumes of fa05ca76 get LUKS2 headers, and then outlast their system disk.

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::commands::status;
use e2e::descriptions::encrypted;
use e2e::disks::{blank, resize};
use e2e::earlier_release::Release;
use e2e::machine::copy;
use e2e::tang::Tang;
use e2e::wait::{self, TIMEOUT};
use e2e::{expect, host_shell};

use super::disks::NOTICE;

const FILE: &str = "/proc/1/root/var/volumes/kept";

pub fn migrate() -> Result<()> {
    let (release, tang, work) = (Release::build("fa05ca76")?, Tang::start()?, tempfile::tempdir()?);
    let [system, etcd, local, images, today] =
        &["system", "etcd", "local", "images", "today"].map(|name| work.path().join(name));
    blank(etcd, 2).and_then(|()| blank(local, 1))?;
    let description = include_str!("../../../profiles/examples/single.toml").replace("metrics-server", "#")
        + "volumes.etcd.size = '2 GiB'\nvolumes.local.size = '1 GiB'";
    let [a, b, c] = &[system, etcd, local].map(|disk| format!("--data-disk=s1={}", disk.display()));
    let (images, today) = (&text(images), &text(today));
    let options = ["--driver=uml", "--boot=disk", "--lab-only", "--images", images, a, b, c, &tang.option()];
    let cluster =
        &Cluster::boot_made(&encrypted(&description, &tang.setting()?), &options, |description, files| {
            release.slipway(&["cluster", "new", description, "--output", files])?;
            release.slipway(&["build", "single", "--artifact=disk", "--cluster", files, "--out", images])?;
            copy(format!("{images}/single/disk.raw").as_ref(), system).and_then(|()| resize(system, 6))?;
            cli::run(["build", "--component=kernel-um", "--component=kubectl", "--out", images])?;
            cli::run(["build", "single", "--artifact=update", "--cluster", files, "--out", today]).map(drop)
        })?;
    let client = &Client::admin(&cluster.files());
    let checksum = || {
        cluster.node_ready("s1", TIMEOUT)?;
        host_shell::load(cluster)?;
        wait::until("a pod reads the volume", TIMEOUT, || {
            host_shell::run(cluster, &format!("sha256sum {FILE}"))
        })
    };
    host_shell::load(cluster)?;
    host_shell::run(cluster, &format!("dd if=/dev/urandom of={FILE} bs=1M count=32 conv=fsync"))?;
    cluster.kubectl(&["create", "configmap", "kept"])?;
    let before = checksum()?;

    client.text(&["upgrade", &format!("{today}/single/single.update"), "--node=s1"])?;
    status(client, NOTICE)?;
    expect::error(client.text(&["reset", "s1", "--force", "--yes"]), "LUKS2 header")?;
    client.text(&["reboot", "--node=s1", "--force"])?;
    cluster.wait_for_line("s1", &["migrating its disks"], 0, TIMEOUT)?;
    ensure!(checksum()? == before, "the migration has changed the file");

    client.text(&["reset", "s1", "--force", "--yes"])?;
    for disk in ["ubdb", "ubdc"] {
        wait::until("the machine adopts its volume", TIMEOUT, || {
            client.text(&["disk", "adopt", "s1", disk, "--yes"])
        })?;
    }
    ensure!(checksum()? == before, "the adoption has changed the file");
    cluster.get(&["configmap", "kept"]).map(drop)
}
