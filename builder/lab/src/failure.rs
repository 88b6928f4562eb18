//! The error message of a lab that does not come up.

use std::path::PathBuf;

use lab::{CRASH_LIMIT, CRASH_WINDOW, LabName, MachineStatus, Off, PowerState};

use crate::boot_log::{BootLog, services};

/// Boots without success before a machine counts as failed. Under QEMU a panic restarts the guest in place, so that only
/// the console shows the restarts.
const FAILED_BOOTS: u32 = 4;

/// Why the machine will never come up, if that is certain.
pub fn permanent_failure(status: &MachineStatus, log: &BootLog) -> Option<String> {
    let name = &status.name;
    let crash = status.last_crash.as_deref().unwrap_or("for an unknown reason");
    match (status.power, status.off_because) {
        (PowerState::Off, Some(Off::GaveUp)) if status.starts == 0 => {
            Some(format!("{name} could not be started: {crash}"))
        }
        (PowerState::Off, Some(Off::GaveUp)) => Some(format!(
            "{name} crashed too often within {} s and stays off after {} starts; the last one was {crash}",
            CRASH_WINDOW.as_secs(),
            status.starts
        )),
        (PowerState::Off, Some(Off::PoweredOff)) => Some(format!("{name} switched itself off")),
        (PowerState::Off, Some(Off::Asked)) => Some(format!("{name} was switched off by a command")),
        // The lab is about to start it.
        (PowerState::Off, Some(Off::NotStarted) | None) => None,
        (PowerState::On | PowerState::Stopping, _) => {
            // The lab gives up after quick crashes, and knows their reason.
            let restarts_after_crashes = status.last_crash.is_some() && status.starts > 1;
            let is_left_to_lab = restarts_after_crashes && status.starts as usize <= CRASH_LIMIT + 1;
            let looping = log.boots >= FAILED_BOOTS && !log.was_up && !is_left_to_lab;
            looping.then(|| format!("{name} has booted {} times and was never up", log.boots))
        }
    }
}

/// A machine as the message shows it.
#[derive(Debug)]
pub struct MachineReport<'a> {
    pub name: &'a str,
    pub log: &'a BootLog,
    /// The last lines of the console.
    pub tail: Vec<&'a str>,
    /// The path of the console's log.
    pub console: PathBuf,
}

/// The whole message. It shows the console of the machine that failed, or without one those of all machines that are not
/// up.
pub fn message(
    lab: &LabName,
    why: &str,
    failed: Option<&str>,
    machines: &[MachineReport<'_>],
    nodes: &[String],
) -> String {
    let mut text = why.to_owned();
    let is_shown = |machine: &&MachineReport<'_>| match failed {
        Some(failed) => machine.name == failed,
        None => machine.log.up.is_none(),
    };
    for machine in machines.iter().filter(is_shown) {
        text.push_str(&console_end(machine));
    }
    if failed.is_some() {
        for machine in machines.iter().filter(|machine| !is_shown(machine)) {
            text.push_str(&format!("\n{}", summary(machine)));
        }
    }
    for node in nodes {
        text.push_str(&format!("\n{node}"));
    }
    let first = machines.iter().find(is_shown).or(machines.first()).map_or("", |machine| machine.name);
    text.push_str(&format!("\nnext: slipway lab console {lab}/{first}\n      slipway lab timeline {lab}"));
    text
}

fn console_end(machine: &MachineReport<'_>) -> String {
    let mut text = format!("\n{}", summary(machine));
    if machine.tail.is_empty() {
        text.push_str("\n  its console is empty");
    } else {
        text.push_str("\n  the last lines of its console:");
    }
    for line in &machine.tail {
        text.push_str(&format!("\n    {line}"));
    }
    text.push_str(&format!("\n  full log: {}", machine.console.display()));
    text
}

/// "w1: is w1 of cluster demo (5 of 7, waiting for kubelet); problem: no config disk".
fn summary(machine: &MachineReport<'_>) -> String {
    let log = machine.log;
    let stage = if log.stage.is_empty() { "no output" } else { &log.stage };
    let mut line = format!("{}: {stage}", machine.name);
    let services = services(log);
    if !services.is_empty() {
        line.push_str(&format!(" ({services})"));
    }
    if let Some(problem) = &log.problem {
        line.push_str(&format!("; problem: {problem}"));
    } else if let Some(problem) = &log.problem_before {
        line.push_str(&format!("; problem of the previous boot: {problem}"));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(power: PowerState, off_because: Option<Off>, starts: u32) -> MachineStatus {
        MachineStatus {
            name: "w1".to_owned(),
            power,
            off_because,
            pid: None,
            starts,
            last_crash: Some("killed by signal 6".to_owned()),
            faults: Vec::new(),
        }
    }

    const PANIC: &str = "lab: power on, start 1\nKernel panic - not syncing: VFS\n";

    fn demo() -> LabName {
        "demo".parse().unwrap()
    }

    #[test]
    fn a_machine_that_stays_off_has_failed() {
        let why = |off, starts| permanent_failure(&status(PowerState::Off, off, starts), &BootLog::default());
        let crashed = why(Some(Off::GaveUp), 6).unwrap();
        assert!(
            crashed.contains("w1 crashed too often within 60 s") && crashed.contains("signal 6"),
            "{crashed}"
        );
        assert!(why(Some(Off::GaveUp), 0).unwrap().contains("could not be started"));
        assert!(why(Some(Off::PoweredOff), 1).unwrap().contains("switched itself off"));
        assert_eq!(why(Some(Off::NotStarted), 0), None);
    }

    #[test]
    fn a_machine_in_a_boot_loop_has_failed_unless_it_was_up_once() {
        let on = status(PowerState::On, None, 1);
        assert_eq!(permanent_failure(&on, &BootLog::parse(&PANIC.repeat(3))), None);
        let why = permanent_failure(&on, &BootLog::parse(&PANIC.repeat(4))).unwrap();
        assert_eq!(why, "w1 has booted 4 times and was never up");
        let once_up = format!("slipway[9.0] machine: up\n{}", PANIC.repeat(5));
        assert_eq!(permanent_failure(&on, &BootLog::parse(&once_up)), None);
    }

    #[test]
    fn the_lab_decides_about_a_crashing_machine_unless_the_crashes_are_slow() {
        let why = |starts: u32| {
            permanent_failure(
                &status(PowerState::On, None, starts),
                &BootLog::parse(&PANIC.repeat(starts as usize)),
            )
        };
        assert_eq!((why(4), why(6)), (None, None));
        assert!(why(7).is_some());
    }

    #[test]
    fn the_message_has_the_name_the_console_the_log_and_the_next_command() {
        let (broken, fine) = (BootLog::parse(&PANIC.repeat(2)), BootLog::parse("slipway[9.0] machine: up\n"));
        let report = |name, log, tail| {
            let console = format!("/x/{name}/console.log").into();
            MachineReport { name, log, tail, console }
        };
        let machines = [report("lb1", &fine, vec![]), report("w1", &broken, vec!["not syncing: VFS"])];
        assert_eq!(
            message(&demo(), "w1 crashed", Some("w1"), &machines, &[]),
            "w1 crashed\n\
             w1: power on; problem: kernel panic: not syncing: VFS\n  the last lines of its console:\n    \
             not syncing: VFS\n  full log: /x/w1/console.log\nlb1: up\nnext: slipway lab console demo/w1\n      \
             slipway lab timeline demo"
        );
    }

    #[test]
    fn the_message_has_the_problem_of_the_previous_boot() {
        let log = BootLog::parse(&format!("{PANIC}lab: power on, start 2\n"));
        let machines = [MachineReport { name: "w1", log: &log, tail: vec![], console: "/x".into() }];
        let nodes = ["node w1 is not Ready".to_owned()];
        let text = message(&demo(), "not up after 9 s", None, &machines, &nodes);
        assert!(text.contains("problem of the previous boot: kernel panic: not syncing: VFS"), "{text}");
        assert!(text.contains("\nnode w1 is not Ready\n"), "{text}");
    }
}
