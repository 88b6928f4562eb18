//! Parses a machine's console into stage, services, milestones and problems of its last boot.
//!
//! Lines of PID 1 have the form `slipway[SECONDS] SUBJECT: TEXT`. Of all others only kernel panics and the lab's own
//! power-on lines count.

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceState {
    /// Starting, or failed and waiting for its restart.
    Pending,
    Ready,
    Stopped,
}

/// A milestone.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Mark {
    /// Since power-on, by the machine's clock.
    pub seconds: f64,
    pub what: String,
}

/// The last boot of a machine, as its console shows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct BootLog {
    /// Starts since the lab was made.
    pub boots: u32,
    /// The last message about the machine as a whole.
    pub stage: String,
    /// In order of appearance.
    pub services: Vec<(String, ServiceState)>,
    /// Seconds from power-on until the machine was up.
    pub up: Option<f64>,
    /// The last problem, until the machine is up.
    pub problem: Option<String>,
    /// The last problem of earlier boots, until the machine is up.
    pub problem_before: Option<String>,
    /// Whether any boot came up.
    pub was_up: bool,
    pub marks: Vec<Mark>,
    /// The time of the last line. A smaller time on the next line shows that the machine has restarted itself.
    #[serde(skip)]
    clock: f64,
}

/// Lines of one boot may be slightly out of order: stage 1 and PID 1 write to the same console.
const CLOCK_SLACK: f64 = 0.2;

/// A line of PID 1 or stage 1.
struct Line<'a> {
    seconds: f64,
    subject: &'a str,
    text: &'a str,
}

impl BootLog {
    pub fn parse(console: &str) -> Self {
        let mut log = Self::default();
        for line in console.lines() {
            log.push(line);
        }
        log
    }

    /// Adds a line of the console.
    pub fn push(&mut self, line: &str) {
        if let Some(note) = line.strip_prefix(lab::LAB_PREFIX) {
            if note.starts_with(lab::POWER_ON) {
                self.restart();
            }
        } else if let Some(line) = parse(line) {
            if line.seconds + CLOCK_SLACK < self.clock {
                self.restart();
            }
            self.clock = line.seconds;
            self.update(&line);
        } else if let Some((_, text)) = line.split_once("Kernel panic - ") {
            self.problem = Some(format!("kernel panic: {text}"));
        }
    }

    pub fn ready_services(&self) -> usize {
        self.services.iter().filter(|(_, state)| *state == ServiceState::Ready).count()
    }

    /// Names of the services that are not ready and should be.
    pub fn waiting_for(&self) -> Vec<&str> {
        let pending = self.services.iter().filter(|(_, state)| *state == ServiceState::Pending);
        pending.map(|(name, _)| name.as_str()).collect()
    }

    fn restart(&mut self) {
        *self = Self {
            boots: self.boots + 1,
            stage: "power on".to_owned(),
            problem_before: self.problem.take().or(self.problem_before.take()),
            was_up: self.was_up,
            ..Self::default()
        };
    }

    fn update(&mut self, line: &Line<'_>) {
        match line.subject.split_once(' ') {
            Some(("service", name)) => self.update_service(name, line),
            None if line.subject == "stage1" => {
                if let Some(problem) = line.text.strip_prefix("problem: ") {
                    self.problem = Some(problem.to_owned());
                    return;
                }
                line.text.clone_into(&mut self.stage);
                if line.text.contains("verified") {
                    self.mark(line.seconds, "root verified");
                }
            }
            None if line.subject == "machine" => self.update_machine(line),
            _ => {}
        }
    }

    fn update_machine(&mut self, line: &Line<'_>) {
        if let Some(problem) = line.text.strip_prefix("problem: ") {
            self.problem = Some(problem.to_owned());
            return;
        }
        if line.text == "up" {
            self.up = Some(line.seconds);
            self.was_up = true;
            self.problem = None;
            self.problem_before = None;
            self.mark(line.seconds, "up");
        } else if line.text.starts_with("started") {
            self.mark(line.seconds, "PID 1");
        } else if line.text.starts_with("is ") {
            self.mark(line.seconds, "config accepted");
        } else if line.text.starts_with("shutting down") {
            self.up = None;
        }
        // Later lines are summaries for the machine's own screen.
        if self.up.is_none() || line.text == "up" {
            line.text.clone_into(&mut self.stage);
        }
    }

    fn update_service(&mut self, name: &str, line: &Line<'_>) {
        let starts_with = |texts: &[&str]| texts.iter().any(|text| line.text.starts_with(text));
        let state = if starts_with(&["ready"]) {
            self.mark(line.seconds, name);
            ServiceState::Ready
        } else if starts_with(&["not used"]) {
            ServiceState::Ready
        } else if starts_with(&["starting", "exited with", "killed by", "not started"]) {
            ServiceState::Pending
        } else if starts_with(&["stopped"]) {
            ServiceState::Stopped
        } else {
            return;
        };
        match self.services.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => *known = state,
            None => self.services.push((name.to_owned(), state)),
        }
    }

    /// Only the first time is a milestone of the boot.
    fn mark(&mut self, seconds: f64, what: &str) {
        if !self.marks.iter().any(|mark| mark.what == what) {
            self.marks.push(Mark { seconds, what: what.to_owned() });
        }
    }
}

/// Kernel messages may precede our text on the same line.
fn parse(line: &str) -> Option<Line<'_>> {
    let (_, rest) = line.split_once("slipway[")?;
    let (seconds, rest) = rest.split_once("] ")?;
    let seconds = seconds.trim().parse().ok()?;
    let (subject, text) = rest.split_once(": ")?;
    Some(Line { seconds, subject, text: text.trim_end() })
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

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: &str = "\
lab: power on, start 1
[    0.1] some kernel line
slipway[0.301] stage1: root 0123456789ab verified on /dev/ubda
slipway[0.350] machine: started, role worker, version 0.1.0
slipway[0.360] service storage: starting
slipway[0.500] service storage: ready after 0.14 s
slipway[1.200] machine: is w1 of cluster demo, 10.77.0.13
slipway[1.210] service containerd: starting
slipway[1.900] service containerd: ready after 0.69 s
slipway[1.910] service kubelet: starting
kubelet| some output: with colons
";

    #[test]
    fn a_boot_in_progress_has_a_stage_and_pending_services() {
        let log = BootLog::parse(WORKER);
        assert_eq!(log.stage, "is w1 of cluster demo, 10.77.0.13");
        assert_eq!((log.ready_services(), log.services.len()), (2, 3));
        assert_eq!(log.waiting_for(), ["kubelet"]);
        assert_eq!(log.up, None);
    }

    #[test]
    fn services_that_the_cluster_does_not_use_are_not_awaited() {
        let unused = "slipway[2.0] service kubelet: not used in this cluster";
        assert_eq!(BootLog::parse(&format!("{WORKER}{unused}\n")).waiting_for(), [""; 0]);
    }

    #[test]
    fn milestones_are_in_order_from_the_kernel_to_up() {
        let log = BootLog::parse(&format!(
            "{WORKER}slipway[3.1] service kubelet: ready after 1.19 s\nslipway[3.2] machine: up\n"
        ));
        let marks: Vec<_> = log.marks.iter().map(|mark| (mark.seconds, mark.what.as_str())).collect();
        assert_eq!(
            marks,
            [
                (0.301, "root verified"),
                (0.350, "PID 1"),
                (0.5, "storage"),
                (1.2, "config accepted"),
                (1.9, "containerd"),
                (3.1, "kubelet"),
                (3.2, "up"),
            ]
        );
        assert_eq!(log.up, Some(3.2));
    }

    #[test]
    fn a_failed_service_is_pending_until_it_is_ready_again() {
        let mut log = BootLog::parse(WORKER);
        let ends =
            ["killed by signal 9 after 3.1 s, again in 0.5 s", "not started: reading args: No such file"];
        for (seconds, end) in (5..).zip(ends) {
            log.push(&format!("slipway[{seconds}.0] service containerd: {end}"));
            assert_eq!(log.waiting_for(), ["containerd", "kubelet"]);
            log.push(&format!("slipway[{seconds}.5] service containerd: ready after 0.5 s"));
            assert_eq!(log.waiting_for(), ["kubelet"]);
        }
        assert_eq!(log.marks.iter().filter(|mark| mark.what == "containerd").count(), 1);
    }

    #[test]
    fn the_last_problem_counts_until_the_machine_is_up() {
        let mut log = BootLog::parse(WORKER);
        log.push("slipway[2.0] machine: problem: no config disk");
        log.push("slipway[2.5] machine: problem: config is signed by unknown key ab12");
        assert_eq!(log.problem.as_deref(), Some("config is signed by unknown key ab12"));
        log.push("slipway[9.0] machine: up");
        assert_eq!(log.problem, None);
    }

    #[test]
    fn later_lines_do_not_change_the_stage_of_a_machine_that_is_up() {
        let mut log = BootLog::parse(WORKER);
        for line in [
            "up",
            "w1, role worker, version 0.1.0",
            "is w1 of cluster demo, 10.77.0.13",
            "services: kubelet up",
        ] {
            log.push(&format!("slipway[9.0] machine: {line}"));
        }
        assert_eq!((log.stage.as_str(), log.up), ("up", Some(9.0)));
        log.push("slipway[20.0] machine: shutting down (reboot)");
        assert_eq!((log.stage.as_str(), log.up), ("shutting down (reboot)", None));
    }

    #[test]
    fn a_clock_that_goes_back_is_a_restart() {
        let mut log = BootLog::parse(WORKER);
        log.push("slipway[0.300] stage1: problem: no device has the slot 0123");
        assert_eq!((log.boots, log.services.len()), (2, 0));
        assert_eq!(log.problem.as_deref(), Some("no device has the slot 0123"));
    }

    #[test]
    fn a_power_on_line_begins_a_new_boot() {
        let log = BootLog::parse(&format!("{WORKER}Kernel panic - not syncing: x\nlab: power on, start 2\n"));
        assert_eq!((log.boots, log.stage.as_str(), log.services.len()), (2, "power on", 0));
        assert_eq!(log.problem, None);
    }

    #[test]
    fn a_panic_is_a_problem_and_garbage_is_ignored() {
        let log = BootLog::parse(
            "Kernel panic - not syncing: VFS\nslipway[x] machine: up\nslipway[1] machine\nslipway[",
        );
        assert_eq!(log.problem.as_deref(), Some("kernel panic: not syncing: VFS"));
        assert_eq!(log.up, None);
    }
}
