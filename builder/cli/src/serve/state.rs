//! The machines and how far each is, from the server's events; and the operator's commands.

use std::collections::VecDeque;
use std::str::FromStr;

use ::serve::{Event, Machines, Stage};
use anyhow::{Context as _, Result, bail};
use trust::enrolment::{BLANK, Code, Disk};

/// Problems and answers that are kept: more than fit on a screen.
const MESSAGES: usize = 100;
/// With a pool, any client can add a row.
const ROWS_MAX: usize = 5000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Command {
    Approve(Code),
    /// Makes a disk that of the machine.
    Disk {
        machine: String,
        disk: String,
        /// Its data may go.
        is_confirmed: bool,
    },
}

impl FromStr for Command {
    type Err = anyhow::Error;

    /// `approve CODE` or the code alone, or `disk MACHINE DISK`, with `yes` to give up the disk's data.
    fn from_str(text: &str) -> Result<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        if let ["disk", rest @ ..] = words.as_slice() {
            let (machine, disk, is_confirmed) = match rest {
                [machine, disk] => (machine, disk, false),
                [machine, disk, "yes"] => (machine, disk, true),
                _ => bail!("expected: disk MACHINE DISK"),
            };
            let disk = disk.trim_start_matches("/dev/").to_owned();
            return Ok(Self::Disk { machine: (*machine).to_owned(), disk, is_confirmed });
        }
        let text = text.trim();
        Ok(Self::Approve(text.strip_prefix("approve ").unwrap_or(text).parse()?))
    }
}

#[derive(Debug)]
pub(super) struct Row {
    pub name: String,
    pub role: String,
    pub mac: String,
    pub stage: Option<Stage>,
    pub detail: String,
    /// The disks of a machine that needs a choice.
    pub disks: Vec<Disk>,
}

#[derive(Debug)]
pub(super) struct State {
    pub cluster: String,
    pub rows: Vec<Row>,
    machines: Machines,
    pub messages: VecDeque<String>,
    /// What the operator has typed.
    pub input: String,
}

fn row(machine: &::serve::Machine) -> Row {
    Row {
        name: machine.name.clone(),
        role: machine.role.clone(),
        mac: machine.mac.map_or_else(String::new, |mac| mac.to_string()),
        stage: None,
        detail: String::new(),
        disks: Vec::new(),
    }
}

impl State {
    pub(super) fn new(cluster: &str, machines: &Machines) -> Self {
        Self {
            cluster: cluster.to_owned(),
            rows: machines.0.iter().filter(|machine| !machine.is_pool()).map(row).collect(),
            machines: machines.clone(),
            messages: VecDeque::new(),
            input: String::new(),
        }
    }

    /// Returns whether the event is news.
    pub(super) fn apply(&mut self, event: &Event) -> bool {
        if let Event::Progress { machine, .. } = event
            && self.rows.len() < ROWS_MAX
            && self.rows.iter().all(|row| row.name != *machine)
        {
            self.rows.extend(self.machines.named(machine).as_deref().map(row));
        }

        match event {
            Event::Progress { machine, stage, detail, .. } => {
                let Some(row) = self.rows.iter_mut().find(|row| row.name == *machine) else { return false };
                if row.stage == Some(*stage) && row.detail == *detail {
                    return false;
                }
                row.stage = Some(*stage);
                row.detail.clone_from(detail);
                true
            }
            Event::Disks { machine, problem, disks } => {
                let Some(row) = self.rows.iter_mut().find(|row| row.name == *machine) else { return false };
                if row.stage == Some(Stage::Disk) && row.disks == *disks && row.detail == *problem {
                    return false;
                }
                row.stage = Some(Stage::Disk);
                row.detail.clone_from(problem);
                row.disks.clone_from(disks);
                line(event).lines().for_each(|line| self.say(line.to_owned()));
                true
            }
            Event::Problem { .. } => {
                self.say(line(event));
                true
            }
        }
    }

    /// Finds a disk that an operator has chosen, or says what is lost with it.
    pub(super) fn disk(&self, machine: &str, disk: &str, is_confirmed: bool) -> Result<&Disk> {
        let row = self.rows.iter().find(|row| row.name == machine && !row.disks.is_empty());
        let row = row.with_context(|| format!("{machine} does not wait for a disk"))?;
        let found = row.disks.iter().find(|found| found.name == disk || found.serial == disk);
        let found = found.with_context(|| format!("{machine} has no disk {disk}"))?;
        if is_confirmed || found.holds == BLANK {
            return Ok(found);
        }
        bail!("{}: all of it is lost. To clear the disk, type: disk {machine} {disk} yes", describe(found))
    }

    pub(super) fn say(&mut self, message: String) {
        if self.messages.len() >= MESSAGES {
            self.messages.pop_front();
        }
        self.messages.push_back(message);
    }
}

fn describe(disk: &Disk) -> String {
    let Disk { name, bytes, model, serial, holds } = disk;
    let size = indicatif::HumanBytes(*bytes);
    let known =
        |what: &str, text: &str| if text.is_empty() { String::new() } else { format!(", {what} {text}") };
    format!("{name}, {size}{}{}, holds {holds}", known("model", model), known("serial", serial))
}

/// An event as text, mostly one line.
pub(super) fn line(event: &Event) -> String {
    match event {
        Event::Progress { machine, stage: Stage::Approval, code: Some(code), .. } => {
            format!("{machine}: compare the code on its console, then type: approve {code}")
        }
        Event::Progress { machine, stage, detail, .. } => format!("{machine}: {}: {detail}", stage.as_str()),
        Event::Disks { machine, problem, disks } => {
            let disks: String = disks.iter().map(|disk| format!("\n  {}", describe(disk))).collect();
            format!("{machine}: {problem}{disks}\n  to choose a disk, type: disk {machine} DISK")
        }
        Event::Problem { client, text } => format!("{client}: {text}"),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use machine_config::mac::Mac;

    use super::*;

    pub(in super::super) fn state() -> State {
        let machine = |name: &str, mac: [u8; 6]| ::serve::Machine {
            link: Default::default(),
            name: name.to_owned(),
            role: "worker".to_owned(),
            address: [10, 77, 0, 13].into(),
            mac: Some(Mac(mac)),
            uuid: None,
            serial: None,
        };
        let machines = vec![machine("w1", [0x52, 0x54, 0, 0x4d, 0, 0x13]), machine("w2", [2; 6])];
        State::new("demo", &Machines(machines))
    }

    pub(in super::super) fn progress(machine: &str, stage: Stage, code: Option<&str>) -> Event {
        let code = code.map(|code| code.parse().unwrap());
        Event::Progress { machine: machine.to_owned(), stage, detail: "loads slot.img".to_owned(), code }
    }

    #[test]
    fn repeated_events_are_no_news() {
        let mut state = state();
        assert!(state.apply(&progress("w1", Stage::Kernel, None)));
        assert!(!state.apply(&progress("w1", Stage::Kernel, None)));
        assert!(!state.apply(&progress("w9", Stage::Kernel, None)));
        // The machine boots again.
        assert!(state.apply(&progress("w1", Stage::Dhcp, None)));
        assert_eq!(state.rows[0].stage, Some(Stage::Dhcp));
    }

    #[test]
    fn the_line_for_a_waiting_machine_says_what_to_type() {
        let text = line(&progress("w1", Stage::Approval, Some("7KQM3XWDP10T")));
        let command: Command = text.split_once("type: ").unwrap().1.parse().unwrap();
        assert_eq!(command, Command::Approve("7KQM-3XWD-P10T".parse().unwrap()));
        assert_eq!("7kqm 3xwd p10t".parse::<Command>().unwrap(), command);
        assert!("approve".parse::<Command>().is_err());
    }

    #[test]
    fn a_used_disk_is_chosen_only_after_its_contents_were_shown() {
        let mut state = state();
        let disk = |name: &str, holds: &str| Disk {
            name: name.to_owned(),
            bytes: 480_103_981_056,
            model: "SSD".to_owned(),
            serial: format!("S-{name}"),
            holds: holds.to_owned(),
        };
        let disks = vec![disk("sda", "an XFS file system"), disk("sdb", BLANK)];
        let event = Event::Disks {
            machine: "w1".to_owned(),
            problem: "several disks".to_owned(),
            disks: disks.clone(),
        };
        assert!(state.apply(&event) && !state.apply(&event));
        let text = line(&event);
        assert!(
            text.contains("sda, 447.13 GiB, model SSD, serial S-sda, holds an XFS file system"),
            "{text}"
        );
        let question = state.disk("w1", "sda", false).unwrap_err().to_string();
        let command: Command = question.split_once("type: ").unwrap().1.parse().unwrap();
        let Command::Disk { machine, disk, is_confirmed } = command else { panic!() };
        assert_eq!(state.disk(&machine, &disk, is_confirmed).unwrap(), &disks[0]);
        assert_eq!(state.disk("w1", "S-sdb", false).unwrap(), &disks[1]);
        assert!(state.disk("w1", "sdc", true).is_err() && state.disk("w2", "sda", true).is_err());
    }
}
