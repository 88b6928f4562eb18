//! A machine loses its encrypted mirror, and keeps its volume.

use std::fs;
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::commands::status;
use e2e::descriptions::encrypted;
use e2e::disks::blank;
use e2e::tang::Tang;
use e2e::wait::{self, TIMEOUT};
use e2e::{expect, host_shell};
use image_format::disk::{self, DATA};

pub fn test() -> Result<()> {
    let (tang, work) = (Tang::start()?, tempfile::tempdir()?);
    let [first, second, local, old, keys] =
        &["first", "second", "local", "old", "keys"].map(|name| work.path().join(name));
    [(first, 4), (second, 4), (local, 1), (old, 1)].iter().try_for_each(|(disk, gib)| blank(disk, *gib))?;
    let description = include_str!("../../../profiles/examples/single.toml").replace("metrics-server", "#")
        + "disk.path = '/dev/ubdb'\nmirror.path = '/dev/ubdc'\nvolumes.local.path = '/dev/ubdd'";
    let disks = [first, second, local, old].map(|disk| format!("--data-disk=s1={}", disk.display()));
    let publish = tang.option();
    let options = Vec::from_iter(disks.iter().map(String::as_str).chain(["--driver=uml", &publish]));
    let cluster = &Cluster::boot_with(&encrypted(&description, &tang.setting()?), &options)?;
    let client = &Client::admin(&cluster.files());
    host_shell::load(cluster)?;
    host_shell::run(
        cluster,
        "cd /proc/1/root/var; echo on-volume > volumes/kept; echo on-mirror > kept; sync",
    )?;
    wait::until("the mirror is whole", TIMEOUT, || {
        ensure!(client.reply("s1", &["disks"])?["mirror"]["is_whole"] == true);
        Ok(())
    })?;

    // First only the key slot, which follows two copies of the metadata.
    for damage in ["seek=8 count=1", "count=112"] {
        host_shell::run(cluster, &format!("dd if=/dev/zero of=/proc/1/root/dev/ubdd1 bs=4K {damage}"))?;
        expect::error(client.text(&["reset", "s1", "--force", "--yes"]), "no intact LUKS2 header")
            .context(damage)?;
    }
    // The agent writes the header again, and a rotation waits for that.
    cli::run(["cluster", "rotate", "disk-recovery", &text(&cluster.files())])?;

    cluster.power("kill", "s1")?;
    fs::rename(second, old)?;
    hide_from_the_machine(old)?;
    blank(first, 4).and_then(|()| blank(second, 4))?;
    cluster.power("start", "s1")?;
    status(client, "slipway disk adopt keeps its data")?;
    ensure!(client.text(&["disk", "adopt", "s1", "ubdd", "--yes"])?.contains("ubdd is its volume local"));
    ensure!(!client.text(&["audit-log"])?.contains("secret"));
    cluster.node_ready("s1", TIMEOUT)?;
    host_shell::load(cluster)?;
    wait::until("a pod reads the volume", TIMEOUT, || {
        ensure!(host_shell::run(cluster, "cat /proc/1/root/var/volumes/kept")?.contains("on-volume"));
        Ok(())
    })?;

    // The rescue uses only the partition, and Debian's programs.
    let partition = work.path().join("partition");
    let mut head = vec![0; 8 << 20];
    let start = disk::start(&DATA) - (4 << 20);
    fs::File::open(old)?.read_exact_at(&mut head, start)?;
    fs::write(&partition, head)?;
    client.text(&["disk", "keys", &text(&partition), "--output", &text(keys)])?;
    let key =
        String::from_iter(fs::read(keys.join("slipway-data"))?.iter().map(|byte| format!("\\x{byte:02x}")));
    let rescued = host_shell::run(cluster, &format!(
        "printf '{key}' > /proc/1/root/run/key; host='nsenter --all --target 1'
         $host mdadm --assemble --run /dev/md100 /dev/ubde6
         $host cryptsetup open --key-file /run/key /dev/md100 rescued
         mkdir /proc/1/root/run/rescued; $host mount /dev/mapper/rescued /run/rescued; cat /proc/1/root/run/rescued/kept"))?;
    ensure!(rescued.contains("on-mirror"), "{rescued}");
    Ok(())
}

/// Gives the disk's partitions other names, as if it were in another computer: the machine would use it otherwise.
fn hide_from_the_machine(disk: &std::path::Path) -> Result<()> {
    let mut file = fs::File::options().read(true).write(true).open(disk)?;
    let mut table = gptman::GPT::find_from(&mut file)?;
    (1..=6).for_each(|number| table[number].partition_name = "rescue".into());
    Ok(table.write_into(&mut file).map(drop)?)
}
