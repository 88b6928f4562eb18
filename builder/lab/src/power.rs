//! Switches the machines of a lab on and off.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::config_disk;
use lab::{Client, MachineOrder, MachineStatus, PowerState};
use trust::envelope::MAGIC_WORD;

use crate::Lab;

/// How long a guest may take to shut down before its power is cut.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an order that does not involve the guest may take.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the order has taken effect. `config` replaces the signed config of a machine that is off.
pub fn order(lab: &Lab, machine: &str, order: MachineOrder, config: Option<&Path>) -> Result<MachineStatus> {
    let mut client = lab.open()?;
    let before = status(&mut client, machine)?;
    if let Some(config) = config {
        ensure!(
            lab.dir.read_spec()?.cloud.is_none(),
            "the machines of lab {} have user data, and no config disks",
            lab.name
        );
        if before.power != PowerState::Off {
            bail!("{machine} is on, and its config can only be replaced while it is off");
        }
        let envelope = std::fs::read(config).with_context(|| format!("reading {}", config.display()))?;
        ensure!(
            envelope.starts_with(MAGIC_WORD),
            "{} is not a signed config: take one from the cluster's directory machines/",
            config.display()
        );
        config_disk::write(&lab.dir.machine(machine).join(crate::setup::CONFIG_DISK), &envelope)?;
    }
    client.order(machine, order, Some(SHUTDOWN_TIMEOUT))?;
    wait_for(&mut client, order, &before)
}

/// Shuts machines down at the same time.
pub(crate) fn stop_all(client: &mut Client, machines: &[&str]) -> Result<()> {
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
