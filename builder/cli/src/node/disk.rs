//! `slipway disk wipe`: clears a disk that the system does not use.

use anyhow::{Context as _, Result, bail, ensure};
use fleet::node::{ApiRequest, Connection};
use node_api::Verb;
use node_api::reply::{Disk, Disks};
use node_api::request::WipeRequest;
use serde_json::json;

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
    /// Clear a disk that the system does not use: no partition table, file system or RAID is found on it afterwards.
    Wipe(WipeArgs),
    /// Write the keys with which cryptsetup opens a machine's disk on this computer.
    Keys(disk_keys::Args),
}

#[derive(Debug, clap::Args)]
struct WipeArgs {
    #[command(flatten)]
    target: OneArgs,
    /// Name or serial number of the disk, as in `slipway disks`
    disk: String,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let args = match &args.verb {
        DiskVerb::Wipe(args) => args,
        DiskVerb::Keys(args) => return disk_keys::run(args, context),
    };
    let selected = args.target.target();
    let target = selected.load()?;
    let machine = target.machines.first().context("no machine is selected")?;
    let name = &machine.name;
    let runtime = runtime()?;
    let ask = async |request: &ApiRequest| {
        let mut connection = Connection::open(&target, machine, selected.connect_timeout()).await?;
        connection.document::<Disks>(request).await
    };
    let found = runtime.block_on(ask(&ApiRequest::new(Verb::Disks)));
    let found = found.with_context(|| format!("listing the disks of {name}"))?;
    let disk = find(&found.disks, &args.disk).with_context(|| format!("choosing a disk of {name}"))?;
    confirm(&loss(name, disk), args.yes)?;
    let request = ApiRequest::new(Verb::WipeDisk).with_body(&WipeRequest {
        name: disk.name.clone(),
        size_bytes: disk.size_bytes,
        model: disk.model.clone(),
        serial: disk.serial.clone(),
    })?;
    runtime.block_on(ask(&request)).with_context(|| format!("clearing {} of {name}", disk.name))?;
    if context.json {
        return print::json(json!({ "machine": name, "disk": disk.name, "outcome": "cleared" }));
    }
    print::line(format_args!("{name}: {} is blank", disk.name))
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
