//! The event loop of PID 1: waits for an event, has `service::core` decide, performs the effects.
//!
//! One thread and one epoll. Every wait has a timeout, and no call blocks.

mod logs;
mod new_devices;
mod power_button;
mod probes;
mod report;
mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::rc::Rc;
use std::thread;
use std::time::Duration;

use machine_config::service::{Ready, Table, UnitId};
use node_common::cgroup;
use node_common::console::{Console, Subject};
use node_common::control::message::ShutdownKind;
use node_common::monotonic::Monotonic;
use node_sys::event::{Interest, Poll, Signal, Signals};
use node_sys::notify::Listener;
use node_sys::process;
use node_sys::reexec::SnapshotFile;

use self::logs::{LOGD, LogReader};
use self::new_devices::DEVICES;
use self::probes::ProbeQueue;
use crate::control::Server;
use crate::reexec::Crashes;
use crate::service::core::{Action, Effect, Event, InvocationId, Report, Services};
use crate::service::notice::{self, Notice};
use crate::service::processes::ServiceProcesses;
use crate::shutdown::sequence::{CtrlAltDelBurst, ShutdownSequence};
use crate::shutdown::services::{Observer, ShutdownInhibitor};
use crate::shutdown::watchdog::Watchdog;
use crate::token::Token;

pub(crate) const NOTIFY_SOCKET: &str = "/run/slipway/notify";
/// Pause after a failed wait: without it the loop would take a whole CPU.
const FAILED_WAIT_PAUSE: Duration = Duration::from_millis(100);
/// An upper bound for waits without a deadline.
const LONGEST_WAIT: Duration = Duration::from_secs(3600);
/// sd_notify messages per loop iteration: one sender must not block the loop.
const MESSAGES_AT_ONCE: usize = 256;

/// PID 1 while services run.
#[derive(Debug)]
pub struct Supervisor {
    pub(crate) poll: Poll,
    pub(crate) signals: Signals,
    pub(crate) notify: Listener,
    power_buttons: Vec<File>,
    pub(crate) control: Server,
    probes: ProbeQueue,
    pub(crate) console: Console,
    label: Option<String>,
    pub(crate) services: Services,
    /// By unit id.
    pub(crate) processes: Vec<ServiceProcesses>,
    /// The reading end of PID 1's own log pipe.
    pub(crate) own_log: Option<OwnedFd>,
    log_reader: LogReader,
    log_bytes_dropped: u64,
    pub(crate) statuses: BTreeMap<UnitId, String>,
    problems: BTreeMap<UnitId, String>,
    /// The first journal record that was not printed yet.
    printed: u64,
    pub(crate) watchdog: Watchdog,
    pub(crate) shutdown: Option<ShutdownSequence>,
    pub(crate) inhibitor: ShutdownInhibitor,
    pub(crate) observer: Observer,
    pub(crate) ctrl_alt_del: CtrlAltDelBurst,
    pub(crate) crashes: Crashes,
    pub(crate) snapshot: Option<SnapshotFile>,
}

/// Parts of a [`Supervisor`] that are new after a boot, and survive a crash of PID 1.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) notify: Listener,
    pub(crate) services: Services,
    pub(crate) processes: Vec<ServiceProcesses>,
    pub(crate) own_log: Option<OwnedFd>,
    pub(crate) watchdog: Watchdog,
    pub(crate) shutdown: Option<ShutdownSequence>,
    pub(crate) crashes: Crashes,
    pub(crate) snapshot: Option<SnapshotFile>,
}

impl Supervisor {
    /// Prepares to supervise the services of `table` after a boot. `own_log` is the reading end of the pipe that
    /// `console` writes to.
    ///
    /// # Errors
    /// The kernel provides no descriptors.
    pub fn new(
        mut console: Console,
        own_log: Option<OwnedFd>,
        label: Option<String>,
        table: Table,
        snapshot: Option<SnapshotFile>,
    ) -> io::Result<Self> {
        let now = Monotonic::now();
        let notify = Listener::bind(Path::new(NOTIFY_SOCKET))?;
        // Services without root send messages, too; the sender's cgroup decides which service they are for.
        fs::set_permissions(NOTIFY_SOCKET, fs::Permissions::from_mode(0o666))?;
        // Spreads retries of machines that were switched on at the same time.
        let seed = u64::from(node_sys::uptime::since_boot().subsec_nanos()) ^ now.millis();
        let mut services = Services::new(table, seed, now);
        let processes = services
            .units()
            .iter()
            .map(|unit| ServiceProcesses::new(Rc::clone(unit)))
            .collect::<io::Result<_>>()?;
        let (watchdog, description, problem) = Watchdog::arm(now);
        services.note(None, &description, now);
        if let Some(problem) = problem {
            services.note(None, problem, now);
            console.say(now, Subject::Machine, &format!("problem: {problem}"));
        }
        let (shutdown, crashes) = (None, Crashes::default());
        let parts = Parts { notify, services, processes, own_log, watchdog, shutdown, crashes, snapshot };
        Self::from_parts(parts, Poll::new()?, console, label)
    }

    pub(crate) fn from_parts(
        parts: Parts,
        poll: Poll,
        console: Console,
        label: Option<String>,
    ) -> io::Result<Self> {
        let Parts { notify, services, processes, own_log, watchdog, shutdown, crashes, snapshot } = parts;
        let signals = Signals::listen()?;
        poll.add(&signals, Token::Signals.to_raw(), Interest::Read)?;
        poll.add(&notify, Token::Notify.to_raw(), Interest::Read)?;
        let power_buttons = power_button::listen(&poll)?;
        let control = Server::listen(&poll)?;
        Ok(Self {
            poll,
            signals,
            notify,
            power_buttons,
            control,
            probes: ProbeQueue::default(),
            console,
            label,
            services,
            processes,
            own_log,
            log_reader: LogReader::Nobody { since: Monotonic::now() },
            log_bytes_dropped: 0,
            statuses: BTreeMap::new(),
            problems: BTreeMap::new(),
            printed: 0,
            watchdog,
            shutdown,
            inhibitor: ShutdownInhibitor::default(),
            observer: Observer::None,
            ctrl_alt_del: CtrlAltDelBurst::default(),
            crashes,
            snapshot,
        })
    }

    /// Runs until all services have ended for a shutdown. Returns what the rest of the shutdown needs.
    pub fn run(mut self) -> (Console, ShutdownSequence, Watchdog) {
        loop {
            let now = Monotonic::now();
            self.watchdog.ping(now);
            if self.services.deadline().is_some_and(|deadline| deadline <= now) {
                self.handle(Event::Time, now);
            }
            self.watch_logd(now);
            self.print_news();
            self.console.flush();
            if let Some(sequence) = self.continue_shutdown(now) {
                return (self.console, sequence, self.watchdog);
            }
            self.write_snapshot();
            match self.poll.wait(Some(self.timeout(now))) {
                Ok(ready) => self.dispatch(ready.into_iter().filter_map(Token::from_raw).collect()),
                Err(_) => {
                    thread::sleep(FAILED_WAIT_PAUSE);
                    self.dispatch(vec![Token::Signals]);
                }
            }
        }
    }

    fn timeout(&self, now: Monotonic) -> Duration {
        let deadlines = [
            self.services.deadline(),
            self.watchdog.deadline(),
            self.log_reader.deadline(),
            self.shutdown.as_ref().and_then(ShutdownSequence::deadline),
        ];
        let next = deadlines.into_iter().flatten().min().map(|deadline| deadline.since(now));
        let polls = self.shutdown.as_ref().and_then(ShutdownSequence::poll_interval);
        [next, self.console.pause(now), polls].into_iter().flatten().min().unwrap_or(LONGEST_WAIT)
    }

    fn dispatch(&mut self, tokens: Vec<Token>) {
        let now = Monotonic::now();
        // Messages before exits: a service that sends READY=1 and exits was ready.
        if tokens.iter().any(|token| matches!(token, Token::Notify | Token::Signals)) {
            self.receive_notices(now);
        }
        for token in tokens {
            match token {
                Token::Notify => {}
                Token::Signals => self.receive_signals(now),
                Token::PowerButton(index) => self.read_power_button(index, now),
                Token::Control => {
                    for client in self.control.accept(&self.poll) {
                        self.client_disconnected(client);
                    }
                }
                Token::Client(slot) => self.receive_requests(slot, now),
                Token::Log(service) => self.drain_log(Some(service)),
                Token::OwnLog => self.drain_log(None),
                Token::Cgroup(service) => {
                    let report =
                        self.processes.get_mut(service.index()).and_then(ServiceProcesses::cgroup_changed);
                    if let Some((invocation, report)) = report {
                        self.handle(Event::Report { service, invocation, report }, now);
                    }
                }
            }
        }
    }

    fn receive_notices(&mut self, now: Monotonic) {
        for _ in 0..MESSAGES_AT_ONCE {
            // An unreadable message cannot be attributed to a service.
            let Ok(Some(message)) = self.notify.receive() else { return };
            let service = cgroup::service_of(message.pid).and_then(|name| self.services.find(&name));
            let Some(service) = service else { continue };
            let Some((invocation, _)) = self.processes(service).and_then(ServiceProcesses::main) else {
                continue;
            };
            for notice in notice::parse(&message.text) {
                match notice {
                    Notice::Ready => {
                        self.handle(Event::Report { service, invocation, report: Report::Ready }, now);
                        if self.services.name(service) == DEVICES {
                            self.use_new_devices(now);
                        }
                    }
                    Notice::Watchdog if self.services.name(service) == LOGD => self.log_reader.pinged(now),
                    Notice::Watchdog => {}
                    Notice::Problem(text) => self.problem(service, text, now),
                    Notice::Status(text) => self.status(service, text, now),
                }
            }
        }
    }

    pub(crate) fn receive_signals(&mut self, now: Monotonic) {
        // One per iteration: epoll reports the others again.
        match self.signals.next() {
            Ok(Some(Signal::Terminate | Signal::Interrupt)) => {
                self.shutdown_by_hand(ShutdownKind::Reboot, "by a signal", now);
            }
            Ok(Some(Signal::User2 | Signal::Power)) => {
                self.shutdown_by_hand(ShutdownKind::PowerOff, "by a signal", now);
            }
            Ok(Some(Signal::Child) | None) | Err(_) => {}
        }
        // One SIGCHLD may stand for several children.
        while let Ok(Some((pid, exit))) = process::reap() {
            let services = self.processes.iter_mut().zip(0..);
            let reports: Vec<_> = services
                .flat_map(|(service, id)| {
                    service.reaped(pid, exit).into_iter().map(move |report| (UnitId(id), report))
                })
                .collect();
            for (service, (invocation, report)) in reports {
                self.handle(Event::Report { service, invocation, report }, now);
            }
        }
    }

    fn read_power_button(&mut self, index: usize, now: Monotonic) {
        let Some(device) = self.power_buttons.get(index) else { return };
        match power_button::is_pressed(device) {
            Ok(true) => self.shutdown_by_hand(ShutdownKind::PowerOff, "the power button", now),
            Ok(false) => {}
            // Unplugged: epoll would report it for ever.
            Err(_) => _ = self.poll.remove(device),
        }
    }

    /// Has the core decide about an event, and performs the effects.
    pub(crate) fn handle(&mut self, event: Event, now: Monotonic) {
        let effects = self.services.handle(event, now);
        self.perform(effects, now);
    }

    pub(crate) fn perform(&mut self, effects: Vec<Effect>, now: Monotonic) {
        let mut queue = VecDeque::from(effects);
        while let Some(effect) = queue.pop_front() {
            match effect {
                Effect::BootComplete => self.print_summary(now),
                Effect::Alarm { service, text } => self.alarm(service, &text, now),
                Effect::Service { service, invocation, action } => {
                    if let Some(report) = self.perform_action(service, invocation, &action) {
                        queue
                            .extend(self.services.handle(Event::Report { service, invocation, report }, now));
                    }
                }
            }
        }
    }

    fn perform_action(
        &mut self,
        service: UnitId,
        invocation: InvocationId,
        action: &Action,
    ) -> Option<Report> {
        match action {
            Action::ShowLog { started } => self.show_log(service, started.millis()),
            Action::Probe { id, timeout } => {
                let unit = self.services.unit(service);
                if let Some(Ready::Probe(words)) = unit.map(|unit| &unit.ready) {
                    self.probes.start(*id, words.clone(), *timeout, &mut self.control, &self.poll);
                }
            }
            Action::CancelProbe(id) => self.probes.cancel(*id, &mut self.control, &self.poll),
            // If PID 1 crashes now, the snapshot says that this service has a process.
            Action::Start => self.write_snapshot(),
            _ => {}
        }
        self.processes.get_mut(service.index())?.perform(service, invocation, action, &self.poll)
    }

    fn processes(&self, service: UnitId) -> Option<&ServiceProcesses> {
        self.processes.get(service.index())
    }
}
