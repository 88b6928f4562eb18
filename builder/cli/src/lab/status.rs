//! `slipway lab status`: each machine's power, stage and services. Works on stopped labs, too: all but the power is
//! parsed from the consoles.

use anyhow::Result;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use lab::{Error, LabStatus, PowerState};
use lab_cluster::Lab;
use lab_cluster::boot_log::{BootLog, services};
use lab_cluster::record::{UpRecord, kubeconfig_path};
use serde_json::{Value, json};

use crate::Context;

pub fn run(lab: &Lab, context: &Context) -> Result<()> {
    let status = match lab.open() {
        Ok(mut client) => Some(client.status()?),
        Err(Error::NotRunning(_)) => None,
        Err(error) => return Err(error.into()),
    };
    let logs = lab.boot_logs()?;
    let record = UpRecord::read(&lab.dir).ok();
    if context.json {
        println!("{}", report(lab, status.as_ref(), &logs, record.as_ref()));
    } else {
        print(lab, status.as_ref(), &logs, record.as_ref());
    }
    Ok(())
}

/// The status as JSON.
fn report(
    Lab { name, dir, .. }: &Lab,
    status: Option<&LabStatus>,
    logs: &[(String, BootLog)],
    record: Option<&UpRecord>,
) -> Value {
    let mut machines = Vec::new();
    for (machine, log) in logs {
        let power = status.and_then(|status| status.machines.iter().find(|known| known.name == *machine));
        machines
            .push(json!({ "name": machine, "power": power, "boot": log, "console": dir.console(machine) }));
    }
    json!({
        "name": name,
        "directory": dir.path(),
        "running": status.is_some(),
        "driver": status.map(|status| status.driver.as_str()),
        "supervisor": status.map(|status| status.pid),
        "forwards": status.map(|status| &status.forwards),
        "partition": status.map(|status| &status.partition),
        "kubeconfig": kubeconfig_path(dir),
        "failure": record.and_then(|record| record.failure.as_deref()),
        "ready": record.map(|record| &record.ready),
        "machines": machines,
    })
}

fn print(
    Lab { name, dir, .. }: &Lab,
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
