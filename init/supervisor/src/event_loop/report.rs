//! What PID 1 prints on the console: news from the journal, statuses and problems of services.

use std::fs;

use machine_config::service::UnitId;
use node_common::console::Subject;
use node_common::control::message::StateName;
use node_common::log_command::LogdCommand;
use node_common::monotonic::Monotonic;

use super::Supervisor;
use crate::service::core::Record;

impl Supervisor {
    /// Prints journal records since the last call.
    pub(crate) fn print_news(&mut self) {
        let news: Vec<Record> =
            self.services.journal().since(self.printed).map(|(_, record)| record.clone()).collect();
        self.printed = self.services.journal().next();
        for record in news {
            let Some(service) = record.service else { continue };
            if matches!(record.change, Some((_, StateName::Ready | StateName::Done))) {
                self.problems.remove(&service);
            }
            if record.on_console {
                self.console.say(record.at, Subject::Service(self.services.name(service)), &record.text);
            }
        }
    }

    /// Has logd keep and show the last log lines of a failed service.
    pub(super) fn show_log(&mut self, service: UnitId, started: u64) {
        // The reason is printed before the lines.
        self.print_news();
        let service = self.services.name(service).to_owned();
        self.console.log_line(&LogdCommand::Failed { service, started }.to_string());
    }

    /// Keeps the message of a starting service, because it names the cause of the delay.
    pub(super) fn alarm(&mut self, service: UnitId, text: &str, now: Monotonic) {
        let is_starting = self.services.view(service).is_some_and(|view| view.state == StateName::Starting);
        if !is_starting || !self.problems.contains_key(&service) {
            self.problem(service, format!("{}: {text}", self.services.name(service)), now);
        }
    }

    pub(super) fn problem(&mut self, service: UnitId, text: String, now: Monotonic) {
        // A readiness that is printed later would clear the problem.
        self.print_news();
        if self.problems.get(&service) != Some(&text) {
            self.console.say(now, Subject::Machine, &format!("problem: {text}"));
            self.problems.insert(service, text);
        }
    }

    pub(super) fn status(&mut self, service: UnitId, text: String, now: Monotonic) {
        let is_solved = self.problems.remove(&service).is_some();
        if !is_solved && self.statuses.get(&service) == Some(&text) {
            return;
        }
        let subject = if self.is_agent(service) {
            Subject::Machine
        } else {
            Subject::Service(self.services.name(service))
        };
        self.console.say(now, subject, &text);
        self.statuses.insert(service, text);
    }

    /// Agents report about the machine, other services about themselves.
    fn is_agent(&self, service: UnitId) -> bool {
        self.services.unit(service).is_some_and(|unit| unit.exec.get(1).is_some_and(|word| word == "agent"))
    }

    /// Summarises the machine once it is up.
    pub(super) fn print_summary(&mut self, now: Monotonic) {
        self.print_news();
        self.console.say(now, Subject::Machine, "up");
        self.console.log_line(&LogdCommand::Up.to_string());
        if let Some(label) = &self.label {
            let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            self.console.say(now, Subject::Machine, &format!("{}, {label}", name.trim()));
        }
        for (service, status) in &self.statuses {
            if self.is_agent(*service) {
                self.console.say(now, Subject::Machine, status);
            }
        }
        let state = |id| format!("{} {}", self.services.name(id), describe(self.services.state(id)));
        let services: Vec<String> = self.services.ids().map(state).collect();
        self.console.say(now, Subject::Machine, &format!("services: {}", services.join(", ")));
        for problem in self.problems.values() {
            self.console.say(now, Subject::Machine, &format!("problem: {problem}"));
        }
    }
}

fn describe(state: Option<StateName>) -> &'static str {
    match state {
        None => "unknown",
        Some(StateName::Off) => "off",
        Some(StateName::Waiting) => "waiting",
        Some(StateName::Starting) => "starting",
        Some(StateName::Ready) => "ready",
        Some(StateName::Degraded) => "degraded",
        Some(StateName::Backoff) => "failed",
        Some(StateName::Stopping | StateName::Cleaning) => "stopping",
        Some(StateName::Stuck) => "stuck",
        Some(StateName::Done) => "done",
    }
}
