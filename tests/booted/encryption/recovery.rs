//! One disk that is reflashed, damaged, forged or reset.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::cli::{self, text};
use e2e::commands::{apply, run, status};
use e2e::console::UP;
use e2e::disk_scene::{Files, damage_sector};
use e2e::disk_steps::{BY_OPERATOR, PLAIN, Step, Walk};
use e2e::{expect, site_tools};
use image_format::disk::{self, DATA, STATE};

/// The partition of DATA begins this much earlier than in a plain machine.
const HEADROOM: u64 = 4 << 20;

pub fn reflash() -> Result<()> {
    let files = Files::of_today("e2e-reflash", "", PLAIN)?;
    let scene = files.boot(&["a"])?;
    let version =
        || anyhow::Ok(files.setup.client().reply("lb1", &["upgrade", "--status"])?["version"].clone());
    let identity = || run(&files.setup, &["read", "/etc/machine-id"]);
    let (before, mut walk) = ((version()?, identity()?), Walk::new(&scene, PLAIN, 1)?);
    [Step::Reflash(0), Step::Unlock, Step::Reflash(0), Step::Unlock]
        .into_iter()
        .try_for_each(|it| walk.take(it))?;
    scene.start().and_then(|()| scene.settle())?;
    ensure!(version()? != before.0 && identity()? == before.1);
    Ok(())
}

pub fn damage() -> Result<()> {
    let files = Files::of_today("e2e-damage", "", PLAIN)?;
    let (scene, client, disk) = (files.boot(&["a"])?, &files.setup.client(), &files.setup.path("a"));
    apply(&files.setup, PLAIN, BY_OPERATOR)?;
    scene.stop().and_then(|()| damage_sector(disk, disk::start(&DATA) + (400 << 20)))?;
    scene.start().and_then(|()| scene.settle())?;
    status(client, "the disks stay plain: /dev/ubda6 has an unreadable sector at 400 MiB")?;
    let rotation = cli::run(["cluster", "rotate", "disk-recovery", &text(&files.setup.path("cluster"))]);
    expect::error(rotation, "the old key may still open some disks (lb1: its disks are plain")?;

    scene.stop()?;
    File::options().write(true).open(disk)?.write_all_at(&[7; 4096], disk::start(&DATA))?;
    scene.start().and_then(|()| scene.wait_for(&[UP]))?;
    status(client, "/var is not mounted: /dev/ubda6 should hold slipway-data")?;
    let kept = client.text(&["reset", "lb1", "--keep-data", "--force", "--yes"]);
    ensure!(kept.is_err_and(|error| error.to_string().contains("/var is not mounted")));

    scene.mark()?;
    client.text(&["reset", "lb1", "--power-off", "--force", "--yes"])?;
    scene.machine.wait_until_off()?;
    ensure!(!scene.console()?.contains("encrypting its new disk"), "it has a key for the old cluster");
    ensure!(part(disk, disk::start(&STATE))?.iter().all(|byte| *byte == 0), "STATE is formatted");
    scene.give_data_up().and_then(|()| scene.start()).and_then(|()| scene.settle())?;
    ensure!(scene.console()?.contains("encrypting its new disk"));
    Ok(())
}

/// The first 8 MiB of a partition.
fn part(disk: &Path, start: u64) -> Result<Vec<u8>> {
    let mut bytes = vec![0; 8 << 20];
    Ok(File::open(disk)?.read_exact_at(&mut bytes, start).map(|()| bytes)?)
}

pub fn headers() -> Result<()> {
    let files = Files::of_today("e2e-headers", "", BY_OPERATOR)?;
    let (scene, setup) = (files.boot(&["a"])?, &files.setup);
    let [disk, copy, cluster, old] =
        &["a", "partition", "cluster", "old-cluster"].map(|name| setup.path(name));
    let (data, tools) = (disk::start(&DATA) - HEADROOM, cli::component("cryptsetup")?);
    let cryptsetup = |words: &[&str]| {
        site_tools::output(site_tools::command(&tools, "usr/sbin/cryptsetup").args(words).arg(copy))
    };
    // Only the partition is needed, and no machine.
    let opens = |cluster: &Path| {
        fs::write(copy, part(disk, data)?)?;
        let keys = tempfile::tempdir()?;
        let keys = keys.path().join("keys");
        cli::run(["disk", "keys", &text(copy), "--cluster", &text(cluster), "--output", &text(&keys)])?;
        cryptsetup(&["open", "--test-passphrase", "--key-file", &text(&keys.join(DATA.name))])
    };
    status(&setup.client(), "the config disk has secrets")?;
    opens(cluster)?;
    let kind = site_tools::output(Command::new("blkid").args(["--probe", "--output=export"]).arg(copy))?;
    ensure!(kind.contains("TYPE=crypto_LUKS") && kind.contains("LABEL=slipway-data"), "{kind}");

    e2e::machine::copy(cluster, old)?;
    cli::run(["cluster", "rotate", "disk-recovery", &text(cluster)])?;
    opens(cluster).context("the new key")?;
    ensure!(opens(old).is_err_and(|error| error.to_string().contains("another key")));

    scene.stop()?;
    fs::write(setup.path("passphrase"), "forged")?;
    let options = "luksFormat --batch-mode --pbkdf=pbkdf2 --pbkdf-force-iterations=1000 --offset=8192 --cipher=aes-cbc-plain";
    cryptsetup(
        &[&Vec::from_iter(options.split(' '))[..], &["--key-file", &text(&setup.path("passphrase"))]]
            .concat(),
    )?;
    File::options().write(true).open(disk)?.write_all_at(&fs::read(copy)?[..4 << 20], data)?;
    scene.start().and_then(|()| scene.wait_for(&["run slipway unlock"]))?;
    scene.settle()?;
    status(&setup.client(), "the config disk has secrets")?;
    opens(cluster).context("the header after the forgery")?;

    scene.stop()?;
    let rotation = cli::attempt(["cluster", "rotate", "disk-recovery", &text(cluster)])?;
    let printed = String::from_utf8_lossy(&rotation.stderr);
    let is_complete =
        ["back up secrets.toml", "the old key may still open"].iter().all(|it| printed.contains(it));
    ensure!(!rotation.status.success() && is_complete, "{printed}");
    ensure!(String::from_utf8_lossy(&rotation.stdout).contains("lb1"), "{rotation:?}");
    opens(cluster).context("the disk that has missed a rotation").map(drop)
}
