//! `slipway lab fault`: injects faults into the machines of a running lab and their network.

use anyhow::{Result, bail};
use lab::Fault;
use lab_cluster::{Lab, MachineName};
use machine_config::span;

#[derive(Debug, clap::Args)]
#[command(
    subcommand_value_name = "FAULT",
    subcommand_help_heading = "Faults",
    disable_help_subcommand = true
)]
pub struct Args {
    /// Machine name, prefixed with its lab if several are running. --partition and --clear also take a lab name
    #[arg(value_name = "[LAB/]MACHINE")]
    target: Option<String>,
    /// Partition the network into groups, such as etcd1/etcd2,etcd3. Machines that are in no group can reach every
    /// machine
    #[arg(long, value_name = "A,B/C,D", value_parser = groups, conflicts_with = "clear")]
    partition: Option<Groups>,
    /// Remove the faults of the machine, or all faults of the lab
    #[arg(long)]
    clear: bool,
    #[command(subcommand)]
    fault: Option<Verb>,
}

/// The groups of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Groups(Vec<Vec<String>>);

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Cut the machine's network link
    Cut,
    /// Unplug one cable of the machine, so that its NIC has no carrier
    Unplug {
        /// Cable number, starting at 0. The cables of the main network come first
        #[arg(default_value_t = 0)]
        cable: usize,
    },
    /// Delay the packets that the machine sends, by a time such as 50ms
    Delay {
        /// Delay with its unit
        #[arg(value_parser = delay)]
        time: u64,
    },
    /// Drop a percentage of the packets that the machine sends, such as 10%
    Loss {
        /// Percentage of packets
        #[arg(value_parser = percent)]
        share: u8,
    },
    /// Pause the machine, as if it hung, until --clear or its next start
    Pause,
    /// Make all writes to the machine's disks fail, until --clear or its next start
    DiskErrors,
    /// Delay each operation of the machine's disks, by a time such as 20ms, until --clear or its next start
    DiskDelay {
        /// Delay with its unit
        #[arg(value_parser = delay)]
        time: u64,
    },
    /// Skew the time that the machine gets from the time server, by an offset such as +1h or -90s
    Clock {
        /// Offset from the correct time
        #[arg(value_parser = offset, allow_hyphen_values = true)]
        offset: i64,
    },
}

impl Verb {
    fn fault(&self) -> Fault {
        match *self {
            Verb::Unplug { cable } => Fault::Unplug { cable },
            Verb::Cut => Fault::Cut,
            Verb::Delay { time } => Fault::Delay { milliseconds: time },
            Verb::Loss { share } => Fault::Loss { percent: share },
            Verb::Pause => Fault::Pause,
            Verb::DiskErrors => Fault::DiskErrors,
            Verb::DiskDelay { time } => Fault::DiskDelay { milliseconds: time },
            Verb::Clock { offset } => Fault::Clock { seconds: offset },
        }
    }
}

fn groups(text: &str) -> Result<Groups, String> {
    let groups: Vec<Vec<String>> =
        text.split('/').map(|group| group.split(',').map(str::to_owned).collect()).collect();
    if groups.len() < 2 || groups.iter().flatten().any(String::is_empty) {
        return Err("expected at least two groups, such as etcd1/etcd2,etcd3".to_owned());
    }
    Ok(Groups(groups))
}

fn delay(text: &str) -> Result<u64, String> {
    let time = span::parse(text).ok_or("expected a time such as 50ms or 2s")?;
    u64::try_from(time.as_millis()).ok().filter(|time| *time > 0).ok_or("expected at least 1ms".to_owned())
}

fn percent(text: &str) -> Result<u8, String> {
    match text.strip_suffix('%').unwrap_or(text).parse() {
        Ok(share @ 1..=100) => Ok(share),
        _ => Err("expected 1% to 100%".to_owned()),
    }
}

fn offset(text: &str) -> Result<i64, String> {
    let offset = span::parse(text).ok_or("expected an offset such as +1h or -90s")?;
    Ok(offset.as_secs())
}

pub fn run(args: Args) -> Result<()> {
    match (args.fault, args.partition, args.clear) {
        (Some(verb), None, false) => {
            let Some(target) = args.target else { bail!("name the machine: slipway lab fault MACHINE …") };
            let target: MachineName = target.parse()?;
            let (lab, machine) = target.find()?;
            lab.open()?.add_fault(machine, verb.fault())?;
        }
        (None, Some(Groups(groups)), false) => match target(args.target.as_deref())? {
            (lab, None) => lab.open()?.partition(groups)?,
            (_, Some(machine)) => bail!("--partition needs a lab, and {machine} is a machine"),
        },
        (None, None, true) => {
            let (lab, machine) = target(args.target.as_deref())?;
            lab.open()?.clear_faults(machine.as_deref())?;
        }
        _ => bail!("name one fault, --partition or --clear"),
    }
    Ok(())
}

/// A lab, or one of its machines.
fn target(name: Option<&str>) -> Result<(Lab, Option<String>)> {
    let Some(name) = name else { return Ok((Lab::find(None)?, None)) };
    if let Some(lab) = name.parse().ok().and_then(|name| Lab::find(Some(&name)).ok()) {
        return Ok((lab, None));
    }
    let machine: MachineName = name.parse()?;
    let (lab, machine) = machine.find()?;
    Ok((lab, Some(machine.to_owned())))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        args: Args,
    }

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Command::try_parse_from(["fault"].into_iter().chain(line.split(' '))).map(|command| command.args)
    }

    #[test]
    fn values_have_the_units_of_tc() {
        for (line, fault) in [
            ("cp1 cut", Fault::Cut),
            ("prod/cp1 delay 50ms", Fault::Delay { milliseconds: 50 }),
            ("cp1 delay 2s", Fault::Delay { milliseconds: 2000 }),
            ("cp1 loss 10%", Fault::Loss { percent: 10 }),
            ("cp1 clock +1h", Fault::Clock { seconds: 3600 }),
            ("cp1 clock -90s", Fault::Clock { seconds: -90 }),
            ("cp1 disk-errors", Fault::DiskErrors),
            ("cp1 disk-delay 20ms", Fault::DiskDelay { milliseconds: 20 }),
        ] {
            let args = parse(line).unwrap();
            assert!(args.target.unwrap().ends_with("cp1"));
            assert_eq!(args.fault.unwrap().fault(), fault, "{line}");
        }
        for line in ["cp1 delay 50", "cp1 delay -5ms", "cp1 loss 0%", "cp1 loss 101%", "cp1 clock x"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_partition_has_two_groups_or_more() {
        let args = parse("ha --partition etcd1/etcd2,etcd3").unwrap();
        let expected = [vec!["etcd1".to_owned()], vec!["etcd2".to_owned(), "etcd3".to_owned()]];
        assert_eq!(args.partition.unwrap().0, expected);
        for line in ["--partition etcd1,etcd2", "--partition a//b", "--partition a/b --clear"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
