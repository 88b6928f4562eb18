//! A machine that an operator or a Tang server unlocks.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cli::text;
use e2e::cluster::Cluster;
use e2e::commands::{apply, run, status};
use e2e::console::{UP, causes, restart};
use e2e::descriptions::{self, encrypted};
use e2e::disks::blank;
use e2e::machine::Setup;
use e2e::nodes::rebooted;
use e2e::tang::Tang;
use e2e::wait::TIMEOUT;
use e2e::{changes, pools, site_tools, versions};
use image_format::disk::{self, MARKER_AT, STATE};

use super::{reveals, secret_of};

pub fn operator() -> Result<()> {
    let mut setup = Setup::described("e2e-unlock", |demo| {
        encrypted(
            &descriptions::described(demo, "bond = 'active-backup'\nvlan = 10", "addressing = 'dhcp'"),
            "",
        )
    })?;
    setup.build_disk_image(&[])?;
    let (disk, client) = (&setup.disk_with_image("disk")?, &setup.client());
    let machine = &setup.boot_from(disk)?;
    let refuses = |words: &[&str], reason| {
        let outcome = client.text(words);
        ensure!(outcome.as_ref().is_err_and(|error| error.to_string().contains(reason)), "{outcome:?}");
        Ok(())
    };
    status(client, "the config disk has secrets")?;
    refuses(&["reset", "lb1", "--keep-data", "--force", "--yes"], "does not work with encrypted")?;

    let forge_reset = || {
        Ok(File::options()
            .write(true)
            .open(disk)?
            .write_all_at(b"slipway resets this disk: keep-data\n", MARKER_AT)?)
    };
    let id = run(&setup, &["read", "/etc/machine-id"])?;
    restart(machine, "locked: ", forge_reset)?;
    status(client, "locked: it has no other key; run slipway unlock")?;
    refuses(&["unlock", "--node=lb1"], "confirm with --yes")?;
    ensure!(run(&setup, &["unlock", "--yes"])?.contains("lb1: unlocked"));
    ensure!(run(&setup, &["unlock"])?.contains("lb1: not locked"));
    run(&setup, &["upgrade", &text(&versions::good(&setup)?)])?;
    run(&setup, &["rollback", "--force"])?;
    ensure!(run(&setup, &["read", "/etc/machine-id"])? == id);

    restart(machine, "locked: ", || {
        ensure!(
            !reveals(disk, &secret_of(&setup.config())?)?,
            "the disk has the machine's key in plain text"
        );
        let place = format!("offset={}", disk::start(&STATE));
        site_tools::output(site_tools::mke2fs()?.args([
            "-qF",
            "-L",
            STATE.name,
            "-E",
            &place,
            &text(disk),
            "64M",
        ]))
        .map(drop)
    })?;
    status(client, "locked: ")?;
    refuses(&["unlock", "--node=lb1", "--yes"], "key does not fit slipway-state")
}

pub fn tang() -> Result<()> {
    let tang = Tang::start()?;
    let setting = tang.setting()?;
    let setup = Setup::described("e2e-tang", |demo| encrypted(demo, &setting))?;
    let (disk, client) = (&setup.blank_disk("disk")?, &setup.client());
    let machine = &setup.boot_by_uml(&[disk], &[&tang.option()])?;
    machine.wait_for_line(&[UP], 0)?;
    for delay in [0, 100, 200, 400, 800, 1600] {
        restart(machine, "encrypting its new disk", || blank(disk, 1))?;
        sleep(Duration::from_millis(delay));
        restart(machine, UP, || Ok(()))?;
    }

    tang.is_away.store(true, Ordering::Relaxed);
    restart(machine, "locked: ", || Ok(()))?;
    status(client, "locked: Tang server http://10.77.0.1")?;
    causes(machine, UP, || Ok(tang.is_away.swap(false, Ordering::Relaxed)))?;

    restart(machine, "it has lost or deleted the key", || tang.lose_keys())?;
    run(&setup, &["unlock", "--yes"])?;
    status(client, "the next boot may be locked")?;
    causes(machine, "problem: the config disk", || apply(&setup, &setting, &tang.setting()?))?;
    restart(machine, "unlocked by a Tang server", || Ok(()))?;

    // Machines of User-mode Linux have no TPM.
    status(client, "the config disk has secrets")?;
    apply(&setup, &tang.setting()?, "tpm = true")?;
    status(client, "Tang still unlocks the disks, until the new method has worked")?;
    restart(machine, "unlocked by a Tang server", || Ok(()))
}

pub fn moves() -> Result<()> {
    let (tang, moved) = Tang::start().and_then(|tang| Ok((tang.at_another_port()?, tang)))?;
    // Only a worker moves, because a running lab reaches the Kubernetes API at one address.
    let single = include_str!("../../../profiles/examples/single.toml").replace("metrics-server", "#")
        + "[[machine]]\nname = 'w1'\nrole = 'worker'\naddress = '10.77.0.11'";
    let (old, new, publish) = (tang.setting()?, moved.setting()?, [tang.option(), moved.option()]);
    let cluster =
        &Cluster::boot_with(&encrypted(&single, &old), &["--driver=uml", &publish[0], &publish[1]])?;
    let moves_unlocked_by = |method: &str| {
        let before = cluster.console("w1")?.len();
        changes::change(cluster, &["move", "--reboot", "--yes"])?;
        let console = cluster.console("w1")?.split_off(before);
        ensure!(console.contains(&format!("unlocked by {method}")), "{console}");
        Ok(())
    };
    tang.is_away.store(true, Ordering::Relaxed);
    changes::edit(cluster, &[("10.77.0.11", "10.77.0.20"), (&old, &new)])?;
    moves_unlocked_by("a Tang server")?;

    changes::edit(cluster, &[(&new, "")]).and_then(|()| changes::change(cluster, &["apply"]))?;
    changes::edit(cluster, &[("10.77.0.20", "10.77.0.30")])?;
    moves_unlocked_by("an operator")
}

pub fn late_config() -> Result<()> {
    let setup = Setup::described("e2e-late", |demo| encrypted(demo, ""))?;
    let (disk, config) = (&setup.path("disk"), &setup.path("config"));
    blank(disk, 1)?;
    fs::copy(setup.config(), config)?;
    setup.change_config("role = \"lb\"", "role = \"worker\"")?;
    let machine = &setup.boot(Some(disk))?;
    machine.wait_for_line(&["waiting for another config"], 0)?;
    causes(machine, "the config needs an encrypted disk", || machine.restart_with_config(config))?;
    restart(machine, UP, || {
        ensure!(!reveals(disk, &secret_of(config)?)?, "the config was stored too early");
        Ok(())
    })?;
    restart(machine, "locked: ", || Ok(()))
}

pub fn member() -> Result<()> {
    let cluster = &Cluster::boot(&encrypted(include_str!("../../../profiles/examples/pool.toml"), ""))?;
    pools::resize(cluster, &["1"])?;
    let ([name], client) = (pools::members(cluster)?, &Client::admin(&cluster.files()));
    let before = cluster.node_ready(&name, TIMEOUT)?;
    cluster.power("kill", "web-1")?;
    cluster.power("start", "web-1")?;
    status(client, "locked: ")?;
    client.text(&["unlock", "--yes", "--node", &name])?;
    rebooted(cluster, &before).map(drop)
}
