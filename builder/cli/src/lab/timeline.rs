//! `slipway lab timeline`: the milestones of each machine's last boot.
//!
//! The times are from the console, by the machine's clock, except Ready, which `slipway lab up` has seen in the API.

use anyhow::Result;
use lab_cluster::Lab;
use lab_cluster::boot_log::BootLog;
use lab_cluster::record::UpRecord;
use serde_json::json;

use crate::Context;

pub fn run(lab: &Lab, context: &Context) -> Result<()> {
    let logs = lab.boot_logs()?;
    let ready = UpRecord::read(&lab.dir).map(|record| record.ready).unwrap_or_default();
    if context.json {
        let machines = logs.iter().map(|(machine, log)| {
            json!({ "machine": machine, "marks": log.marks, "up": log.up, "ready": ready.get(machine) })
        });
        println!("{}", json!({ "lab": lab.name, "machines": machines.collect::<Vec<_>>() }));
        return Ok(());
    }
    for (machine, log) in &logs {
        println!("{}", line(machine, log, ready.get(machine).copied()));
    }
    Ok(())
}

/// "w1: root verified 0.30, PID 1 0.35, …, up 9.80, Ready 11.2 (seconds since power-on)".
fn line(machine: &str, log: &BootLog, ready: Option<f64>) -> String {
    let mut marks: Vec<String> =
        log.marks.iter().map(|mark| format!("{} {:.2}", mark.what, mark.seconds)).collect();
    if let Some(ready) = ready {
        marks.push(format!("Ready {ready:.1}"));
    }
    if marks.is_empty() {
        return format!("{machine}: no milestones yet");
    }
    format!("{machine}: {} (seconds since power-on)", marks.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_milestones_in_order_and_ends_with_ready() {
        let log = BootLog::parse("slipway[0.35] machine: started, role worker\nslipway[9.8] machine: up\n");
        assert_eq!(
            line("w1", &log, Some(11.23)),
            "w1: PID 1 0.35, up 9.80, Ready 11.2 (seconds since power-on)"
        );
        assert_eq!(line("w1", &BootLog::default(), None), "w1: no milestones yet");
    }
}
