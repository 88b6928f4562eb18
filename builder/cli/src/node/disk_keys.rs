//! `slipway disk keys`: the keys of an encrypted disk, for a rescue with cryptsetup.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use fleet::cluster::git;
use fleet::node::locked;
use image_format::disk::{DATA, STATE};
use image_format::disk_record;
use machine_config::volumes::VolumeName;
use serde_json::{Value, json};
use trust::disk_secret::{CIPHER, Wrapped};

use super::print;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The machine's system disk, such as /dev/sdb, or a copy of its first MiB
    disk: PathBuf,
    /// New directory for the keys, one for each partition
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Cluster directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: PathBuf,
}

pub(super) fn run(Args { disk, output, cluster }: &Args, context: &Context) -> Result<()> {
    let shown = disk.display();
    let record = File::open(disk)
        .and_then(|mut file| disk_record::read(&mut file))
        .with_context(|| format!("reading {shown}"))?;
    let wrapped = record.and_then(|(_, record)| {
        serde_json::from_value::<Wrapped>(
            serde_json::from_slice::<Value>(&record).ok()?.pointer_mut("/keys/recovery")?.take(),
        )
        .ok()
    });
    let wrapped = wrapped.with_context(|| {
        format!("{shown} is no encrypted system disk: name the whole disk, not a partition")
    })?;
    let (secret, owner) = wrapped
        .open(&locked::recovery_key(cluster)?)
        .with_context(|| format!("opening the secret of {shown}"))?;

    DirBuilder::new().mode(0o700).create(output).with_context(|| format!("creating {}", output.display()))?;
    git::ignore_directory(output)?;
    for label in [STATE.name, DATA.name].into_iter().chain(VolumeName::ALL.map(VolumeName::label)) {
        let path = output.join(label);
        fs::write(&path, secret.volume_key(label)).with_context(|| format!("writing {}", path.display()))?;
    }
    if context.json {
        return print::json(json!({ "machine": owner, "keys": output, "cipher": CIPHER }));
    }
    print::line(format_args!(
        "{shown} is the disk of {owner:?}. Open each partition with the key of its name:\n  cryptsetup open --readonly \
         --type plain --cipher {CIPHER} --key-size 512 --key-file {:?} /dev/disk/by-partlabel/{} data",
        output.join(DATA.name),
        DATA.name
    ))
}
