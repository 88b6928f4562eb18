//! Crash recovery: after a panic or SIGSEGV in PID 1, the program is executed again and continues from a snapshot.
//!
//! The snapshot has the core's state and the descriptors that others hold the other end of. Processes are found again
//! by their cgroups, and clients of the control socket connect again.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::rc::Rc;
use std::time::Duration;

use machine_config::service::{Table, UnitId};
use node_common::console::{Console, Subject};
use node_common::monotonic::Monotonic;
use node_sys::event::Poll;
use node_sys::notify::Listener;
use node_sys::reexec::{self, SnapshotFile};
use serde::{Deserialize, Serialize};

use crate::event_loop::{Parts, Supervisor};
use crate::service::core::{Event, Services};
use crate::service::processes::ServiceProcesses;
use crate::shutdown::sequence::ShutdownSequence;
use crate::shutdown::watchdog::{self, Watchdog};

/// The program's first argument after a crash; the second is the descriptor of the snapshot.
pub const RECOVER: &str = "recover";
/// After more crashes than this within [`CRASHES_WITHIN`], the machine reboots.
const CRASHES_MAX: usize = 3;
const CRASHES_WITHIN: Duration = Duration::from_secs(600);
const TOO_MANY_CRASHES: &str = "PID 1 has crashed too often";

#[derive(Debug, Serialize, Deserialize)]
struct Snapshot {
    crashes: Crashes,
    notify: RawFd,
    /// Both ends of PID 1's own log pipe.
    own_log: Option<(RawFd, RawFd)>,
    /// Both ends of each service's log pipe.
    logs: Vec<(RawFd, RawFd)>,
    watchdog: watchdog::Saved,
    shutdown: Option<ShutdownSequence>,
    statuses: BTreeMap<UnitId, String>,
    services: Vec<u8>,
}

/// Counts crashes of PID 1.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crashes {
    total: u32,
    recent: Vec<Monotonic>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Continue,
    Shutdown,
    /// The shutdown has crashed, too.
    GiveUp,
}

impl Crashes {
    fn count(&mut self, now: Monotonic) -> Verdict {
        self.total = self.total.saturating_add(1);
        self.recent.retain(|at| now.since(*at) < CRASHES_WITHIN);
        self.recent.push(now);
        match self.recent.len().saturating_sub(CRASHES_MAX) {
            0 => Verdict::Continue,
            1 => Verdict::Shutdown,
            _ => Verdict::GiveUp,
        }
    }

    /// Since boot.
    #[must_use]
    pub fn total(&self) -> u32 {
        self.total
    }
}

impl Supervisor {
    /// Saves what the next program needs if this one crashes.
    pub(crate) fn write_snapshot(&self) {
        let Some(file) = &self.snapshot else { return };
        let Ok(services) = self.services.snapshot() else { return };
        let own_log = self.own_log.as_ref().zip(self.console.log());
        let snapshot = Snapshot {
            crashes: self.crashes.clone(),
            notify: self.notify.as_fd().as_raw_fd(),
            own_log: own_log.map(|(reader, writer)| (reader.as_raw_fd(), writer.as_raw_fd())),
            logs: self.processes.iter().map(ServiceProcesses::log_descriptors).collect(),
            watchdog: self.watchdog.save(),
            shutdown: self.shutdown.clone(),
            statuses: self.statuses.clone(),
            services,
        };
        // Without a snapshot a crash reboots the machine.
        let _ = snapshot.write(file);
    }

    /// Continues after a crash with the snapshot at descriptor `number`.
    ///
    /// # Errors
    /// The snapshot is unusable, or PID 1 has crashed too often even for an orderly shutdown.
    pub(crate) fn recover(
        number: RawFd,
        mut console: Console,
        label: Option<String>,
        table: Table,
    ) -> io::Result<Self> {
        let now = Monotonic::now();
        let file = SnapshotFile::inherit(number)?;
        let (snapshot, verdict) = Snapshot::read_and_count(&file, now)?;
        let own_log = snapshot.own_log.map(|(reader, writer)| -> io::Result<_> {
            console.also_to(reexec::adopt(writer)?);
            reexec::adopt(reader)
        });
        let poll = Poll::new()?;
        let services = Services::restore(table, &snapshot.services).map_err(io::Error::other)?;
        let mut processes = Vec::new();
        let mut events = Vec::new();
        for ((service, unit), log) in services.ids().zip(services.units()).zip(snapshot.logs) {
            let expected = services.invocation(service).filter(|(_, has_main)| *has_main).map(|(id, _)| id);
            let (found, report) = ServiceProcesses::recover(Rc::clone(unit), log, service, expected, &poll)?;
            processes.push(found);
            let reports = expected.zip(report);
            events.extend(reports.map(|(invocation, report)| Event::Report { service, invocation, report }));
        }
        let parts = Parts {
            notify: Listener::from(reexec::adopt(snapshot.notify)?),
            services,
            processes,
            own_log: own_log.transpose()?,
            watchdog: Watchdog::restore(&snapshot.watchdog)?,
            shutdown: snapshot.shutdown,
            crashes: snapshot.crashes,
            snapshot: Some(file),
        };
        reexec::close_others();
        let mut supervisor = Self::from_parts(parts, poll, console, label)?;
        supervisor.statuses = snapshot.statuses;
        let text = "PID 1 has crashed and continues";
        supervisor.services.note(None, text, now);
        supervisor.console.say(now, Subject::Machine, &format!("problem: {text}"));
        for event in events {
            supervisor.handle(event, now);
        }
        supervisor.receive_signals(now);
        if verdict == Verdict::Shutdown && supervisor.shutdown.is_none() {
            keep_reason(TOO_MANY_CRASHES);
            supervisor.console.say(now, Subject::Machine, &format!("problem: {TOO_MANY_CRASHES}"));
            supervisor.begin_shutdown_after_crash(TOO_MANY_CRASHES, now);
        }
        Ok(supervisor)
    }
}

impl Snapshot {
    fn write(&self, file: &SnapshotFile) -> io::Result<()> {
        file.write(&postcard::to_allocvec(self).map_err(io::Error::other)?)
    }

    /// Counts the crash in the file before anything else is done with the snapshot: that may crash again.
    fn read_and_count(file: &SnapshotFile, now: Monotonic) -> io::Result<(Self, Verdict)> {
        let mut snapshot: Self = postcard::from_bytes(&file.read()?).map_err(io::Error::other)?;
        let verdict = snapshot.crashes.count(now);
        snapshot.write(file)?;
        if verdict == Verdict::GiveUp {
            return Err(io::Error::other(format!("{TOO_MANY_CRASHES}, also while it shut down")));
        }
        Ok((snapshot, verdict))
    }
}

/// Writes the reason of a reboot where the next boot finds it: to the kernel log, which pstore keeps, and to pstore.
pub(crate) fn keep_reason(text: &str) {
    // Otherwise the firmware's flash gets the log only after a panic, which spares it a write at each shutdown.
    let _ = std::fs::write("/sys/module/printk/parameters/always_kmsg_dump", "1");
    for device in ["/dev/kmsg", "/dev/pmsg0"] {
        // Without pstore the reason is only on the console.
        let _ = std::fs::OpenOptions::new().write(true).open(device).and_then(|mut device| {
            io::Write::write_all(&mut device, format!("slipway: {text}\n").as_bytes())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_millis(seconds * 1000)
    }

    #[test]
    fn three_crashes_in_ten_minutes_are_survived_and_a_fourth_reboots_the_machine() {
        use Verdict::{Continue, GiveUp, Shutdown};
        let mut crashes = Crashes::default();
        let verdicts = [1, 2, 3, 4, 5].map(|second| crashes.count(at(second)));
        assert_eq!(verdicts, [Continue, Continue, Continue, Shutdown, GiveUp]);
        assert_eq!(crashes.count(at(2000)), Continue, "the others were long ago");
        assert_eq!(crashes.total(), 6);
    }

    #[test]
    fn a_crash_counts_even_if_recovering_from_it_crashes_again() {
        let file = SnapshotFile::create().unwrap();
        let (watchdog, ..) = Watchdog::arm(at(0));
        let snapshot = Snapshot {
            crashes: Crashes::default(),
            notify: 7,
            own_log: None,
            logs: Vec::new(),
            watchdog: watchdog.save(),
            shutdown: None,
            statuses: BTreeMap::new(),
            services: vec![1, 2, 3],
        };
        snapshot.write(&file).unwrap();
        for second in 1..=4 {
            let (snapshot, _) = Snapshot::read_and_count(&file, at(second)).unwrap();
            assert_eq!(u64::from(snapshot.crashes.total()), second);
            assert_eq!(snapshot.services, [1, 2, 3]);
        }
        let error = Snapshot::read_and_count(&file, at(5)).unwrap_err().to_string();
        assert_eq!(error, "PID 1 has crashed too often, also while it shut down");
    }
}
