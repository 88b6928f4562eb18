//! `slipway lab machine`: the power switch of single machines. Every verb waits until it has taken effect.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use lab::MachineOrder;
use lab_cluster::{MachineName, power};

use crate::Context;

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
    /// Machine name, prefixed with its lab if several are running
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
    let (lab, machine) = machine.name.find()?;
    let after = power::order(&lab, machine, order, config.as_deref())?;
    if context.json {
        println!("{}", serde_json::to_string(&after).context("printing the machine's state")?);
    }
    Ok(())
}
