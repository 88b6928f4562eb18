//! Adds and clears faults. Those of links belong to the switch, the others to the machine's process.

use std::collections::HashSet;

use super::Lab;
use crate::Fault;
use crate::error::{Error, Result};
use crate::machine::Machine;

pub(super) async fn add(lab: &Lab, name: &str, fault: Fault) -> Result<()> {
    let machine = lab.machine(name)?;
    match fault {
        Fault::Pause | Fault::DiskErrors | Fault::DiskDelay { .. } => {
            machine.add_fault(fault).await?;
        }
        Fault::Unplug { cable } => {
            if !lab.switch.set_carrier(name, cable, false) {
                return Err(Error::Other(format!("{name} has no cable {cable}: they are counted from 0")));
            }
            machine.set_carrier(cable, false).await?;
        }
        Fault::Cut | Fault::Delay { .. } | Fault::Loss { .. } | Fault::Clock { .. } => {
            lab.switch.add_fault(name, fault);
        }
    }
    machine.note(&format!("fault: {fault}"));
    Ok(())
}

pub(super) fn partition(lab: &Lab, groups: Vec<Vec<String>>) -> Result<()> {
    let mut seen = HashSet::new();
    for name in groups.iter().flatten() {
        lab.machine(name)?;
        if !seen.insert(name) {
            return Err(Error::Other(format!("{name} is in two groups")));
        }
    }
    lab.switch.partition(&groups);
    lab.partition.replace(groups);
    Ok(())
}

pub(super) async fn clear(lab: &Lab, name: Option<&str>) -> Result<()> {
    let machines = match name {
        Some(name) => vec![lab.machine(name)?],
        None => {
            partition(lab, Vec::new())?;
            lab.machines.iter().collect()
        }
    };
    for machine in machines {
        if of(lab, machine).is_empty() {
            continue;
        }
        lab.switch.clear_faults(&machine.name());
        machine.clear_faults().await?;
        for fault in lab.switch.faults(&machine.name()) {
            if let Fault::Unplug { cable } = fault {
                lab.switch.set_carrier(&machine.name(), cable, true);
                machine.set_carrier(cable, true).await?;
            }
        }
        machine.note("faults cleared");
    }
    Ok(())
}

pub(super) fn of(lab: &Lab, machine: &Machine) -> Vec<Fault> {
    let mut faults = lab.switch.faults(&machine.name());
    faults.extend(machine.status().faults);
    faults
}
