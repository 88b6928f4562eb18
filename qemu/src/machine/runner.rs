//! The task of a machine: passes events to `Power` and performs its actions.

use std::cell::RefCell;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Instant;

use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::Signal;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use super::console::ConsoleLog;
use super::cpus;
use super::driver::Driver;
use super::place::Place;
use super::power::{Action, Event, Exit, Power, State};
use super::reaper::Reaper;
use super::slow_disk::SlowDisk;
use super::spec::MachineSpec;
use super::start::{Start, StartEvent};
use super::status::{MachineStatus, POWER_ON, PowerState};
use crate::Fault;
use crate::error::{Doing, Error, Result, on};
use crate::sys;

/// A handle of a machine's task.
#[derive(Debug)]
pub(crate) struct Machine {
    orders: mpsc::UnboundedSender<Event>,
    status: Rc<RefCell<Status>>,
    reaper: Rc<Reaper>,
    log: Rc<RefCell<ConsoleLog>>,
    driver: Rc<dyn Driver>,
    place: Rc<Place>,
}

#[derive(Debug)]
struct Status {
    name: String,
    state: State,
    pid: Option<u32>,
    starts: u32,
    last_crash: Option<String>,
    /// Those of the process.
    faults: Vec<Fault>,
    slow_disk: Option<SlowDisk>,
}

impl Machine {
    /// The driver must prepare the machine before its first start.
    pub(crate) fn new(
        spec: MachineSpec,
        place: Place,
        driver: Rc<dyn Driver>,
        reaper: Rc<Reaper>,
        restart_line: Option<String>,
    ) -> Result<Self> {
        let (spec, place) = (Rc::new(spec), Rc::new(place));
        let log = Rc::new(RefCell::new(ConsoleLog::open(&place.console())?));
        let power = Power::new(driver.abilities());
        let status = Rc::new(RefCell::new(Status {
            name: spec.name.clone(),
            state: power.state(),
            pid: None,
            starts: 0,
            last_crash: None,
            faults: Vec::new(),
            slow_disk: None,
        }));
        let (orders, inbox) = mpsc::unbounded_channel();
        let (events, started) = mpsc::unbounded_channel();
        let machine = Machine {
            orders,
            status: Rc::clone(&status),
            reaper: Rc::clone(&reaper),
            log: Rc::clone(&log),
            driver: Rc::clone(&driver),
            place: Rc::clone(&place),
        };
        let runner = Runner {
            spec,
            place,
            driver,
            reaper,
            restart_line: restart_line.map(Rc::from),
            log,
            power,
            status,
            epoch: Instant::now(),
            events,
            generation: 0,
        };
        spawn_local(runner.run(inbox, started));
        Ok(machine)
    }

    /// Queues an order.
    pub(crate) fn send(&self, order: Event) {
        // The task ends only with the lab.
        let _ = self.orders.send(order);
    }

    /// Adds a fault to the machine's process.
    pub(crate) async fn add_fault(&self, fault: Fault) -> Result<()> {
        let pid = self.status.borrow().pid;
        let pid = pid.ok_or_else(|| Error::Other(format!("{} is off", self.name())))?;
        let done = match fault {
            Fault::Pause => self.reaper.signal_group(pid, Signal::STOP),
            Fault::DiskErrors => self.reaper.forbid_writes(pid, true),
            Fault::DiskDelay { milliseconds } => {
                self.delay_disks(pid, milliseconds).await?;
                Ok(())
            }
            Fault::Unplug { .. }
            | Fault::Cut
            | Fault::Delay { .. }
            | Fault::Loss { .. }
            | Fault::Clock { .. } => return Ok(()),
        };
        done.doing(|| format!("adding a fault to {}", self.name()))?;
        fault.add_to(&mut self.status.borrow_mut().faults);
        Ok(())
    }

    pub(crate) async fn set_carrier(&self, cable: usize, on: bool) -> Result<()> {
        if self.is_off() { Ok(()) } else { self.driver.set_carrier(&self.place, cable, on).await }
    }

    async fn delay_disks(&self, pid: u32, milliseconds: u64) -> Result<()> {
        if let Some(delayed) = self.driver.delay_disks(&self.place, milliseconds) {
            return delayed.await;
        }
        let mut status = self.status.borrow_mut();
        if let Some(disk) = &status.slow_disk {
            disk.set(milliseconds);
        } else {
            let disk = SlowDisk::start(pid, milliseconds);
            status.slow_disk = Some(disk.doing(|| format!("slowing the disks of {}", status.name))?);
        }
        Ok(())
    }

    /// Removes the faults of the machine's process.
    pub(crate) async fn clear_faults(&self) -> Result<()> {
        let (pid, faults) = {
            let mut status = self.status.borrow_mut();
            (status.pid, std::mem::take(&mut status.faults))
        };
        let Some(pid) = pid.filter(|_| !faults.is_empty()) else { return Ok(()) };
        let writes = self.reaper.forbid_writes(pid, false);
        writes
            .and_then(|()| self.reaper.signal_group(pid, Signal::CONT))
            .doing(|| format!("clearing the faults of {}", self.name()))?;
        // Last, because a paused QEMU does not answer.
        if faults.iter().any(|fault| matches!(fault, Fault::DiskDelay { .. })) {
            self.delay_disks(pid, 0).await?;
        }
        Ok(())
    }

    /// Appends a line of the lab to the console.
    pub(crate) fn note(&self, text: &str) {
        self.log.borrow_mut().note(text);
    }

    pub(crate) fn name(&self) -> String {
        self.status.borrow().name.clone()
    }

    pub(crate) fn is_off(&self) -> bool {
        matches!(self.status.borrow().state, State::Off(_))
    }

    pub(crate) fn status(&self) -> MachineStatus {
        let status = self.status.borrow();
        let (power, off_because) = match status.state {
            State::Off(why) => (PowerState::Off, Some(why)),
            State::On | State::Rebooting { .. } | State::Dying { again: true } => (PowerState::On, None),
            State::Stopping { .. } | State::Dying { again: false } => (PowerState::Stopping, None),
        };
        MachineStatus {
            name: status.name.clone(),
            power,
            off_because,
            pid: status.pid,
            starts: status.starts,
            last_crash: status.last_crash.clone(),
            faults: status.faults.clone(),
        }
    }
}

struct Runner {
    spec: Rc<MachineSpec>,
    place: Rc<Place>,
    driver: Rc<dyn Driver>,
    reaper: Rc<Reaper>,
    restart_line: Option<Rc<str>>,
    log: Rc<RefCell<ConsoleLog>>,
    power: Power,
    status: Rc<RefCell<Status>>,
    epoch: Instant,
    events: mpsc::UnboundedSender<StartEvent>,
    generation: u32,
}

impl Runner {
    async fn run(
        mut self,
        mut orders: mpsc::UnboundedReceiver<Event>,
        mut started: mpsc::UnboundedReceiver<StartEvent>,
    ) {
        loop {
            let event = tokio::select! {
                Some(order) = orders.recv() => order,
                Some(event) = started.recv() => {
                    if event.generation != self.generation {
                        continue;
                    }
                    event.event
                }
                else => return,
            };
            self.handle(event);
        }
    }

    fn handle(&mut self, event: Event) {
        let before = self.power.state();
        let actions = self.power.handle(event, self.epoch.elapsed());
        if let Event::Exited(exit) = event {
            self.note_exit(before, exit);
        }
        if event == Event::Restarting && self.power.state() == State::On {
            self.count_start();
        }
        for action in actions {
            self.perform(action);
        }
        self.status.borrow_mut().state = self.power.state();
    }

    fn note_exit(&mut self, before: State, exit: Exit) {
        let mut status = self.status.borrow_mut();
        status.pid = None;
        status.faults.clear();
        status.slow_disk = None;
        let how = match exit {
            Exit::Clean => "switched itself off".to_owned(),
            Exit::Status(code) => format!("ended with status {code}"),
            Exit::Signal(number) => format!("killed by signal {number}"),
        };
        if before == State::On && exit != Exit::Clean {
            status.last_crash = Some(how.clone());
        }
        self.log.borrow_mut().note(&how);
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Spawn => {
                if let Err(error) = self.spawn() {
                    let chain = crate::error::chain(&error);
                    tracing::error!(machine = self.spec.name, error = chain, "machine not started");
                    self.log.borrow_mut().note(&format!("not started: {chain}"));
                    self.status.borrow_mut().last_crash = Some(chain);
                    self.power.spawn_failed();
                }
            }
            Action::PressPower => self.press(false),
            Action::ResetInPlace => {
                self.press(true);
                self.count_start();
            }
            Action::Kill => self.kill(),
            Action::WakeAt(at) => {
                let (events, generation) = (self.events.clone(), self.generation);
                let wait = at.saturating_sub(self.epoch.elapsed());
                spawn_local(async move {
                    tokio::time::sleep(wait).await;
                    let _ = events.send(StartEvent { generation, event: Event::Wake });
                });
            }
        }
    }

    fn spawn(&mut self) -> Result<()> {
        self.place.clear_scratch()?;
        let invocation = self.driver.invocation(&self.spec, &self.place)?;
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).doing(|| "making a pipe".to_owned())?;
        rustix::io::ioctl_fionbio(&reader, true).doing(|| "making a pipe".to_owned())?;
        let errors = writer.try_clone().doing(|| "making a pipe".to_owned())?;
        let mut command = Command::new(&invocation.program);
        command
            .args(&invocation.arguments)
            .envs(invocation.environment.iter().map(|(key, value)| (key, value)))
            .current_dir(self.place.scratch())
            .stdin(Stdio::null())
            .stdout(writer)
            .stderr(errors);
        let reservation = self.spec.weight.map(cpus::reserve).transpose().unwrap_or_else(|error| {
            tracing::warn!(machine = self.spec.name, %error, "machine not pinned to a CPU");
            None
        });
        let child = sys::spawn_bound_to_thread(&mut command, reservation.as_ref().map(|it| it.cpu))
            .doing(on("starting", &invocation.program))?;
        // `command` holds writing ends of the pipe, which would keep it open after the machine's end.
        drop(command);
        self.generation += 1;
        let exit = self.reaper.expect(child.id());
        self.status.borrow_mut().pid = Some(child.id());
        self.count_start();
        if let Some(entry) = &invocation.entry {
            self.log.borrow_mut().note(&format!("boot entry {entry}"));
        }
        let pipe = sys::watch(reader).doing(|| "watching the console".to_owned())?;
        let start = Start {
            log: Rc::clone(&self.log),
            restart_line: self.restart_line.clone(),
            events: self.events.clone(),
            generation: self.generation,
        };
        spawn_local(async move {
            start.run(pipe, exit).await;
            drop(reservation);
        });
        Ok(())
    }

    fn count_start(&self) {
        let mut status = self.status.borrow_mut();
        status.starts += 1;
        self.log.borrow_mut().note(&format!("{POWER_ON}, start {}", status.starts));
    }

    fn press(&self, reset: bool) {
        let (driver, place, log) = (Rc::clone(&self.driver), Rc::clone(&self.place), Rc::clone(&self.log));
        let (events, generation) = (self.events.clone(), self.generation);
        spawn_local(async move {
            log.borrow_mut().note(if reset { "reset" } else { "power button pressed" });
            let pressed =
                if reset { driver.reset_in_place(&place).await } else { driver.press_power(&place).await };
            if let Err(error) = pressed {
                log.borrow_mut().note(&format!("the button failed: {}", crate::error::chain(&error)));
                let event = if reset { Event::Cycle } else { Event::Kill };
                let _ = events.send(StartEvent { generation, event });
            }
        });
    }

    fn kill(&self) {
        let Some(pid) = self.status.borrow().pid else { return };
        if let Err(error) = self.reaper.signal_group(pid, Signal::KILL) {
            tracing::warn!(machine = self.spec.name, %error, "machine not killed");
        }
    }
}
