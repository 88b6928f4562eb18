//! `slipway disk`: clears or adopts a disk that the system does not use.

use std::ffi::OsString;

use anyhow::{Context as _, Result, bail, ensure};
use fleet::node::{ApiRequest, Connection, locked};
use node_api::Verb;
use node_api::reply::{Adoption, Disk, Disks};
use node_api::request::{AdoptRequest, WipeRequest};
use serde_json::json;
use trust::disk_secret::Wrapped;

use super::confirm::confirm;
use super::show::bytes;
use super::target_args::OneArgs;
use super::{disk_keys, print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: DiskVerb,
}

#[derive(Debug, clap::Subcommand)]
enum DiskVerb {
    /// Erase the partition table and all file system and RAID signatures from an unused disk.
    Wipe(DiskArgs),
    /// Reattach an existing volume to a reinstalled or reset machine, keeping its data.
    Adopt(DiskArgs),
    /// Export the keys that cryptsetup needs to open a machine's disk on this computer.
    Keys(disk_keys::Args),
}

#[derive(Debug, clap::Args)]
struct DiskArgs {
    #[command(flatten)]
    target: OneArgs,
    /// Name or serial number of the disk, as in `slipway disks`
    #[arg(required_unless_present = "node")]
    disk: Option<OsString>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let (args, adopts) = match &args.verb {
        DiskVerb::Wipe(args) => (args, false),
        DiskVerb::Adopt(args) => (args, true),
        DiskVerb::Keys(args) => return disk_keys::run(args, context),
    };
    let (selected, disk) = args.target.target_and(args.disk.as_deref(), "DISK")?;
    let target = selected.load()?;
    let machine = target.machines.first().context("no machine is selected")?;
    let name = &machine.name;
    let runtime = runtime()?;
    let open = async || Connection::open(&target, machine).await;
    let ask = async |request: &ApiRequest| open().await?.document::<Disks>(request).await;
    let found = runtime.block_on(ask(&ApiRequest::new(Verb::Disks)));
    let found = found.with_context(|| format!("listing the disks of {name}"))?;
    let disk =
        find(&found.disks, &disk.to_string_lossy()).with_context(|| format!("choosing a disk of {name}"))?;
    let seen = WipeRequest {
        name: disk.name.clone(),
        size_bytes: disk.size_bytes,
        model: disk.model.clone(),
        serial: disk.serial.clone(),
    };
    let (outcome, text) = if adopts {
        confirm(&takeover(name, disk), args.yes)?;
        let send = async |secret| {
            let request =
                ApiRequest::new(Verb::AdoptDisk).with_body(&AdoptRequest { disk: seen.clone(), secret })?;
            open().await?.document::<Adoption>(&request).await
        };
        let adopt = async {
            let Adoption { volume, sealed_secret } = send(None).await?;
            if let Some(sealed) = sealed_secret {
                let keys = locked::recovery_key(&selected.directory()?)?;
                let (secret, _) = locked::secret_for(&target, name, &Wrapped(sealed), &keys)?;
                ensure!(
                    send(Some(secret.0)).await?.sealed_secret.is_none(),
                    "the machine has ignored the key"
                );
            }
            Ok(volume)
        };
        let volume = runtime.block_on(adopt).with_context(|| format!("adopting {} of {name}", disk.name))?;
        ("adopted", format!("is its volume {}", volume.escape_debug()))
    } else {
        confirm(&loss(name, disk), args.yes)?;
        let request = ApiRequest::new(Verb::WipeDisk).with_body(&seen)?;
        runtime.block_on(ask(&request)).with_context(|| format!("clearing {} of {name}", disk.name))?;
        ("cleared", "is blank".to_owned())
    };
    if context.json {
        return print::json(json!({ "machine": name, "disk": disk.name, "outcome": outcome }));
    }
    print::line(format_args!("{name}: {} {text}", disk.name))
}

fn takeover(machine: &str, disk: &Disk) -> String {
    let holds = disk.holds.as_deref().unwrap_or_default();
    format!(
        "{machine} takes over {}, which holds {holds}. Its services then start with that data. If the \
         machine has `disk-encryption`, it encrypts a plain volume in place.",
        disk.name
    )
}

/// Finds a disk by its name or serial number, which the machine must not use.
fn find<'a>(disks: &'a [Disk], wanted: &str) -> Result<&'a Disk> {
    // Machines of the first release do not say what a disk holds.
    ensure!(
        disks.iter().any(|disk| disk.holds.is_some()),
        "the machine has no disk, or its version cannot clear disks: upgrade it"
    );
    let name = wanted.trim_start_matches("/dev/");
    let mut matching =
        disks.iter().filter(|disk| disk.name == name || disk.serial.as_deref() == Some(wanted));
    let disk = match (matching.next(), matching.next()) {
        (Some(disk), None) => disk,
        (Some(_), Some(_)) => bail!("several disks have the serial number {wanted}: use the name"),
        (None, _) if disks.iter().any(|disk| disk.partitions.iter().any(|part| part.name == name)) => {
            bail!("{name} is a partition: only whole disks can be cleared")
        }
        (None, _) => {
            let names: Vec<&str> =
                disks.iter().filter(|disk| disk.holds.is_some()).map(|disk| disk.name.as_str()).collect();
            bail!("there is no disk {wanted}: the disks are {}", names.join(", "))
        }
    };
    match (&disk.user, &disk.holds) {
        (Some(user), _) => bail!("{} is in use: {user}", disk.name),
        (None, None) => {
            bail!("{} cannot be cleared: it is read-only, in memory, or built on other disks", disk.name)
        }
        (None, Some(_)) => Ok(disk),
    }
}

fn loss(machine: &str, disk: &Disk) -> String {
    let known = |what: &str, text: &Option<String>| {
        text.as_ref().map(|text| format!(", {what} {text}")).unwrap_or_default()
    };
    let mut text = format!(
        "{machine} clears {}, {}{}{}. It holds {}, which is lost.",
        disk.name,
        bytes(disk.size_bytes),
        known("model", &disk.model),
        known("serial", &disk.serial),
        disk.holds.as_deref().unwrap_or_default()
    );
    for partition in &disk.partitions {
        let label = partition.label.as_deref().unwrap_or_default();
        text += &format!("\n  {}  {}  {label}", partition.name, bytes(partition.size_bytes));
    }
    text
}

#[cfg(test)]
mod tests {
    use node_api::reply::Partition;

    use super::*;

    fn disk(name: &str, holds: Option<&str>, user: Option<&str>) -> Disk {
        let partition = Partition {
            name: format!("{name}1"),
            label: Some("photos".to_owned()),
            start_bytes: 0,
            size_bytes: 1,
        };
        Disk {
            name: name.to_owned(),
            size_bytes: 1 << 30,
            read_only: false,
            model: None,
            serial: Some(format!("S-{name}")),
            holds: holds.map(str::to_owned),
            user: user.map(str::to_owned),
            health: None,
            holders: Vec::new(),
            partitions: vec![partition],
            read_bytes: 0,
            written_bytes: 0,
        }
    }

    #[test]
    fn only_a_disk_that_nothing_uses_is_cleared() {
        let disks = [
            disk("vda", Some("STATE and DATA"), Some("/dev/vda5 is mounted at /state")),
            disk("vdb", Some("an XFS file system"), None),
            disk("dm-0", None, None),
        ];
        for wanted in ["vdb", "/dev/vdb", "S-vdb"] {
            assert_eq!(find(&disks, wanted).unwrap(), &disks[1]);
        }
        for (wanted, why) in [
            ("vda", "mounted at /state"),
            ("dm-0", "cannot be cleared"),
            ("vdb1", "only whole disks"),
            ("vdc", "the disks are vda, vdb"),
        ] {
            let error = find(&disks, wanted).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(find(&disks[2..], "dm-0").unwrap_err().to_string().ends_with("upgrade it"));
        let text = loss("w1", &disks[1]);
        for part in ["w1 clears vdb, 1.00 GiB, serial S-vdb", "holds an XFS file system", "vdb1  1 B  photos"]
        {
            assert!(text.contains(part), "{text}");
        }
    }
}
