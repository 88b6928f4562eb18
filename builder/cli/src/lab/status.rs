//! `slipway lab status`: each machine's power, stage and services. Works on stopped labs, too: all but the power is
//! parsed from the consoles.

use anyhow::{Context as _, Result};
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use lab::{Error, LabDir, LabName, LabStatus, PowerState};
use lab_boot::log::BootLog;
use serde_json::{Value, json};

use super::record::{UpRecord, kubeconfig_path};
use super::{LabArg, labs};
use crate::Context;

const WRITING: &str = "writing the lab's state as JSON";

pub fn run(args: &LabArg, context: &Context) -> Result<()> {
    let labs = labs()?;
    let name = args.find(&labs)?;
    let dir = labs.dir(&name);
    let status = match labs.open(&name) {
        Ok(mut client) => Some(client.status()?),
        Err(Error::NotRunning(_)) => None,
        Err(error) => return Err(error.into()),
    };
    let logs = boot_logs(&dir)?;
    let record = UpRecord::read(&dir).ok();
    if context.json {
        println!("{}", report(&name, &dir, status.as_ref(), &logs, record.as_ref())?);
    } else {
        print(&name, &dir, status.as_ref(), &logs, record.as_ref());
    }
    Ok(())
}

/// The boot log of every machine, in the lab's order.
pub fn boot_logs(dir: &LabDir) -> Result<Vec<(String, BootLog)>> {
    let spec = dir.read_spec()?;
    let mut logs = Vec::new();
    for machine in &spec.machines {
        let path = dir.console(&machine.name);
        // A machine that was never started has no console.
        let bytes = std::fs::read(&path).unwrap_or_default();
        logs.push((machine.name.clone(), BootLog::parse(&String::from_utf8_lossy(&bytes))));
    }
    Ok(logs)
}

/// The status as JSON.
pub fn report(
    name: &LabName,
    dir: &LabDir,
    status: Option<&LabStatus>,
    logs: &[(String, BootLog)],
    record: Option<&UpRecord>,
) -> Result<Value> {
    let mut machines = Vec::new();
    for (machine, log) in logs {
        let power = status.and_then(|status| status.machines.iter().find(|known| known.name == *machine));
        machines.push(json!({
            "name": machine,
            "power": serde_json::to_value(power).context(WRITING)?,
            "boot": serde_json::to_value(log).context(WRITING)?,
            "console": dir.console(machine),
        }));
    }
    Ok(json!({
        "name": name,
        "directory": dir.path(),
        "running": status.is_some(),
        "driver": status.map(|status| status.driver.as_str()),
        "supervisor": status.map(|status| status.pid),
        "forwards": status.map(|status| serde_json::to_value(&status.forwards)).transpose().context(WRITING)?,
        "partition": status.map(|status| &status.partition),
        "kubeconfig": kubeconfig_path(dir),
        "failure": record.and_then(|record| record.failure.as_deref()),
        "ready": record.map(|record| &record.ready),
        "machines": machines,
    }))
}

fn print(
    name: &LabName,
    dir: &LabDir,
    status: Option<&LabStatus>,
    logs: &[(String, BootLog)],
    record: Option<&UpRecord>,
) {
    match status {
        Some(status) => {
            let seconds = status.up_for_ms / 1000;
            println!("lab {name}: running for {seconds} s, {}, supervisor {}", status.driver, status.pid);
            for forward in &status.forwards {
                let machine = forward.machine.as_ref().filter(|machine| !forward.name.ends_with(*machine));
                let on = machine.map(|machine| format!(" on {machine}")).unwrap_or_default();
                println!("{} {}{on} is forwarded from {}", forward.name, forward.target, forward.host);
            }
            faults(status).iter().for_each(|fault| println!("fault: {fault}"));
        }
        None => println!("lab {name}: stopped; its consoles are in {}", dir.path().display()),
    }
    if let Some(failure) = record.and_then(|record| record.failure.as_deref()) {
        println!("failed: {}", failure.lines().next().unwrap_or_default());
    }
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(["MACHINE", "POWER", "STAGE", "SERVICES", "UP", "PROBLEM"]);
    for (machine, log) in logs {
        let known = status.and_then(|status| status.machines.iter().find(|known| known.name == *machine));
        let power = match known.map(|known| known.power) {
            Some(PowerState::On) => "on",
            Some(PowerState::Stopping) => "stopping",
            Some(PowerState::Off) | None => "off",
        };
        let crash = known.and_then(|known| known.last_crash.as_deref());
        table.add_row([
            machine.as_str(),
            power,
            &log.stage,
            &services(log),
            &log.up.map_or_else(String::new, |seconds| format!("{seconds:.1} s")),
            log.problem.as_deref().or(crash).unwrap_or_default(),
        ]);
    }
    println!("{table}");
}

/// "cp1: paused", and the partition.
fn faults(status: &LabStatus) -> Vec<String> {
    let mut lines = Vec::new();
    for machine in status.machines.iter().filter(|machine| !machine.faults.is_empty()) {
        let faults: Vec<String> = machine.faults.iter().map(ToString::to_string).collect();
        lines.push(format!("{}: {}", machine.name, faults.join(", ")));
    }
    if !status.partition.is_empty() {
        let groups: Vec<String> = status.partition.iter().map(|group| group.join(",")).collect();
        lines.push(format!("partition {}", groups.join("/")));
    }
    lines
}

/// "5 of 7, waiting for kubelet, flannel".
pub fn services(log: &BootLog) -> String {
    if log.services.is_empty() {
        return String::new();
    }
    let counts = format!("{} of {}", log.ready_services(), log.services.len());
    let waiting = log.waiting_for();
    // A machine that is up does not wait for the rest.
    if waiting.is_empty() || log.up.is_some() {
        counts
    } else {
        format!("{counts}, waiting for {}", waiting.join(", "))
    }
}
