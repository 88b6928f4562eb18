//! `slipway disk keys`: the keys of an encrypted disk, for a rescue with cryptsetup.

use std::fs::{self, DirBuilder, File};
use std::io::{Cursor, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use cluster::git;
use fleet::node::locked;
use image_format::disk::{DATA, STATE};
use image_format::disk_record::{self, SECOND_LAYOUT};
use machine_config::volumes::VolumeName;
use serde_json::{Value, json};
use trust::disk_secret::{CIPHER, Wrapped};

use super::print;
use crate::Context;

/// The first partition of a disk with large sectors begins here.
const HEAD: u64 = 8 << 20;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A machine's system disk or the disk of a volume, such as /dev/sdb, or a copy of its first 8 MiB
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
    let mut head = Vec::new();
    File::open(disk)
        .and_then(|file| file.take(HEAD).read_to_end(&mut head))
        .with_context(|| format!("reading {shown}"))?;
    let Found { wrapped, is_luks, is_mirror } = find(&head)
        .with_context(|| format!("{shown} has no encrypted data of a machine: name the whole disk"))?;
    let (secret, owner) = wrapped
        .open_with_any(&locked::recovery_key(cluster)?)
        .with_context(|| format!("opening the secret of {shown}"))?;

    DirBuilder::new().mode(0o700).create(output).with_context(|| format!("creating {}", output.display()))?;
    git::ignore_directory(output)?;
    for label in [STATE.name, DATA.name].into_iter().chain(VolumeName::ALL.map(VolumeName::label)) {
        let path = output.join(label);
        fs::write(&path, secret.volume_key(label)).with_context(|| format!("writing {}", path.display()))?;
    }
    if context.json {
        let format = if is_luks { "luks2" } else { "plain" };
        return print::json(json!({ "machine": owner, "keys": output, "cipher": CIPHER, "format": format }));
    }
    let mut device = format!("/dev/disk/by-partlabel/{}", DATA.name);
    let mut commands = String::new();
    if is_mirror {
        commands = format!("  mdadm --assemble --run --readonly /dev/md100 {device}\n");
        device = "/dev/md100".to_owned();
    }
    let options =
        if is_luks { String::new() } else { format!(" --type plain --cipher {CIPHER} --key-size 512") };
    print::line(format_args!(
        "{shown} is a disk of {owner:?}. Open each partition with the key of its name, for example:\n{commands}  \
         cryptsetup open --readonly{options} --key-file {:?} {device} data",
        output.join(DATA.name)
    ))
}

struct Found {
    wrapped: Wrapped,
    is_luks: bool,
    is_mirror: bool,
}

/// A system disk has the secret in its record. A volume, a partition and an array have it in their LUKS2 header.
fn find(head: &[u8]) -> Option<Found> {
    let in_record = || {
        let document: Value =
            serde_json::from_slice(&disk_record::read(&mut Cursor::new(head)).ok()??.1).ok()?;
        let second = document.get(SECOND_LAYOUT);
        let record = second.unwrap_or(&document);
        let wrapped = Wrapped(record["keys"]["recovery"].as_str()?.to_owned());
        let is_luks = second.is_some() && record["raid"]["has-luks-header"] != false;
        Some(Found { wrapped, is_luks, is_mirror: record["raid"].is_object() })
    };
    let in_header = |at| {
        Some(Found { wrapped: Wrapped::in_luks_header(head.get(at..)?)?, is_luks: true, is_mirror: false })
    };
    in_record().or_else(|| (0..head.len()).step_by(4096).find_map(in_header))
}
