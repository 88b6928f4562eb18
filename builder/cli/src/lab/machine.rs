//! `slipway lab machine`: the power switch of single machines. Every verb waits until it has taken effect.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use lab::{Client, MachineOrder, MachineStatus, PowerState};
use trust::envelope::MAGIC_WORD;

use super::{MachineName, config_disk, labs};
use crate::Context;

/// How long a guest may take to shut down before its power is cut.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an order that does not involve the guest may take.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Switch a machine on
    Start {
        #[command(flatten)]
        machine: MachineArg,
        /// Replace its signed config first
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Shut a machine down
    Stop(MachineArg),
    /// Shut a machine down and start it again
    Reboot(MachineArg),
    /// Cut a machine's power
    Kill(MachineArg),
    /// Press a machine's reset button
    Reset(MachineArg),
    /// Cut a machine's power and start it again
    PowerCycle(MachineArg),
}

#[derive(Debug, clap::Args)]
struct MachineArg {
    /// Machine name, with its lab if several run
    #[arg(value_name = "[LAB/]MACHINE")]
    name: MachineName,
}

pub fn run(args: Args, context: &Context) -> Result<()> {
    let (order, machine, config) = match args.verb {
        Verb::Start { machine, config } => (MachineOrder::Start, machine, config),
        Verb::Stop(machine) => (MachineOrder::Stop, machine, None),
        Verb::Reboot(machine) => (MachineOrder::Reboot, machine, None),
        Verb::Kill(machine) => (MachineOrder::Kill, machine, None),
        Verb::Reset(machine) => (MachineOrder::Reset, machine, None),
        Verb::PowerCycle(machine) => (MachineOrder::PowerCycle, machine, None),
    };
    let labs = labs()?;
    let (lab, machine) = machine.name.find(&labs)?;
    let mut client = labs.open(&lab)?;
    let before = status(&mut client, machine)?;
    if let Some(config) = config {
        ensure!(
            labs.dir(&lab).read_spec()?.cloud.is_none(),
            "the machines of lab {lab} have user data, and no config disks"
        );
        if before.power != PowerState::Off {
            bail!("{machine} is on, and its config can only be replaced while it is off");
        }
        let envelope = std::fs::read(&config).with_context(|| format!("reading {}", config.display()))?;
        ensure!(
            envelope.starts_with(MAGIC_WORD),
            "{} is not a signed config: take one from the cluster's directory machines/",
            config.display()
        );
        config_disk::write(&labs.dir(&lab).machine(machine).join(super::setup::CONFIG_DISK), &envelope)?;
    }
    client.order(machine, order, Some(SHUTDOWN_TIMEOUT))?;
    let after = wait_for(&mut client, order, &before)?;
    if context.json {
        println!("{}", serde_json::to_string(&after).context("printing the machine's state")?);
    }
    Ok(())
}

/// Shuts machines down at the same time.
pub(super) fn stop_all(client: &mut Client, machines: &[&str]) -> Result<()> {
    machines.iter().try_for_each(|name| client.order(name, MachineOrder::Stop, Some(SHUTDOWN_TIMEOUT)))?;
    for name in machines {
        let before = status(client, name)?;
        wait_for(client, MachineOrder::Stop, &before)?;
    }
    Ok(())
}

fn status(client: &mut Client, machine: &str) -> Result<MachineStatus> {
    let found = client.status()?.machines.into_iter().find(|known| known.name == machine);
    found.with_context(|| format!("the lab does not run {machine}"))
}

/// Waits until the order has taken effect.
fn wait_for(client: &mut Client, order: MachineOrder, before: &MachineStatus) -> Result<MachineStatus> {
    let timeout = match order {
        MachineOrder::Stop | MachineOrder::Reboot => SHUTDOWN_TIMEOUT + ORDER_TIMEOUT,
        _ => ORDER_TIMEOUT,
    };
    let deadline = Instant::now() + timeout;
    loop {
        let now = status(client, &before.name)?;
        let done = match order {
            MachineOrder::Stop | MachineOrder::Kill => now.power == PowerState::Off,
            MachineOrder::Start => now.power == PowerState::On,
            MachineOrder::Reboot | MachineOrder::Reset | MachineOrder::PowerCycle => {
                now.starts > before.starts
            }
        };
        if done {
            return Ok(now);
        }
        if Instant::now() > deadline {
            bail!("{} has not changed its state within {} s", before.name, timeout.as_secs());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
