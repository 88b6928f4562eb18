//! A running cluster with a database gets encrypted disks.

use std::fs;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cli::text;
use e2e::cluster::Cluster;
use e2e::commands::status;
use e2e::descriptions::encrypted;
use e2e::disks::blank;
use e2e::tang::Tang;
use e2e::wait::{self, TIMEOUT};
use e2e::{changes, host_shell, postgres};

use super::{reveals, secret_of};

const PLANTED: &str = "planted-7f3a9c41";
/// cryptsetup opens a partition that is in use only without its header.
const IN_USE: &str = "--shared --type plain --cipher aes-xts-plain64 --key-size 512 --offset 8192";

pub fn test() -> Result<()> {
    let (tang, work) = (Tang::start()?, tempfile::tempdir()?);
    let [system, local, keys] = &["system", "local", "keys"].map(|name| work.path().join(name));
    blank(system, 2).and_then(|()| blank(local, 1))?;
    let plain = include_str!("../../../profiles/examples/single.toml").replace("metrics-server", "#")
        + "volumes.local.size = '1 GiB'";
    let [first, second] = [system, local].map(|disk| format!("--data-disk=s1={}", disk.display()));
    let cluster = &Cluster::boot_with(&plain, &["--driver=uml", &first, &second, &tang.option()])?;
    let client = &Client::admin(&cluster.files());
    postgres::start(cluster)?;
    host_shell::load(cluster)?;
    // Deleted files count, too.
    let sum = host_shell::run(cluster, &format!(
        "cd /proc/1/root/var; for it in a volumes/a; do echo {PLANTED} | dd of=$it conv=fsync status=none; done
         dd if=/dev/urandom of=big bs=1M count=300 conv=fsync status=none; rm a volumes/a; sha256sum big"))?;
    let key = secret_of(&cluster.files().join("machines/s1.slipway"))?;
    let found = || anyhow::Ok([reveals(system, &key)?, reveals(system, PLANTED)?, reveals(local, PLANTED)?]);
    ensure!(found()? == [true; 3]);

    changes::describe(cluster, &encrypted(&plain, &tang.setting()?))?;
    ensure!(changes::change(cluster, &["apply"])?.contains("reboot it"));
    status(client, "the disks are plain until the next boot")?;
    let cut = || cluster.power("kill", "s1").and_then(|()| cluster.power("start", "s1"));
    for step in ["/state", "/var: ", "/var: ", "/var: ", "/var/volumes: "] {
        let count = || anyhow::Ok(cluster.console("s1")?.matches(&format!("encrypting {step}")).count());
        let before = cut().and_then(|()| count())?;
        // The first line of cryptsetup comes before any work.
        let lines = if step == "/state" { 1 } else { 2 };
        wait::until(step, TIMEOUT, || {
            ensure!(count()? >= before + lines, "{}", cluster.console("s1")?);
            Ok(())
        })?;
    }
    cut()?;
    wait::until("the database is back", TIMEOUT, || postgres::has_its_row(cluster))?;
    ensure!(host_shell::run(cluster, "cd /proc/1/root/var; sha256sum big")? == sum);
    ensure!(found()? == [false; 3]);

    let advice = client.text(&["disk", "keys", &text(system), "--output", &text(keys)])?;
    ensure!(advice.contains("cryptsetup open --readonly --key-file"), "{advice}");
    for (label, expected) in [("slipway-state", key.as_str()), ("slipway-data", "slipway-trimmed")] {
        let bytes =
            String::from_iter(fs::read(keys.join(label))?.iter().map(|byte| format!("\\x{byte:02x}")));
        host_shell::run(cluster, &format!(
            "printf '{bytes}' > /proc/1/root/run/key
             open='nsenter --all --target 1 cryptsetup open --key-file /run/key /dev/disk/by-partlabel/{label}'
             $open --test-passphrase
             $open old-{label} --readonly {IN_USE}
             grep -qzF -e '{expected}' /proc/1/root/dev/mapper/old-{label}"))?;
    }
    changes::describe(cluster, &plain)?;
    ensure!(
        changes::change(cluster, &["apply"]).is_err_and(|error| error.to_string().contains("cannot decrypt"))
    );
    Ok(())
}
