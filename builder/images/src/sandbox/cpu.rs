//! The CPU time of build steps, from `/proc`. It serves only estimates, so what cannot be read counts as zero.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// `USER_HZ` is 100 on x86-64.
const TICK_MS: u64 = 10;

thread_local! {
    static OF_THREAD: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The time of the finished sandboxes of this thread.
pub(crate) fn of_this_thread() -> Duration {
    OF_THREAD.get()
}

/// The time of all descendants of this process, running or ended.
pub(crate) fn of_descendants() -> Duration {
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut processes: BTreeMap<u32, Process> =
        pids.filter_map(|pid| Some((pid, Process::read(pid)?))).collect();
    let mut open = vec![std::process::id()];
    let mut ticks = processes.remove(&std::process::id()).map_or(0, |own| own.ended_children);
    while let Some(parent) = open.pop() {
        for (pid, child) in processes.extract_if(.., |_, process| process.parent == parent) {
            ticks += child.own + child.ended_children;
            open.push(pid);
        }
    }
    Duration::from_millis(ticks * TICK_MS)
}

/// Waits until `helper` has ended, and adds its time to this thread's. The caller reaps it.
pub(super) fn account(helper: &Child) {
    let ended = waitid(WaitId::Pid(Pid::from_child(helper)), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
    if let Some(process) = ended.ok().and_then(|_| Process::read(helper.id())) {
        OF_THREAD
            .set(OF_THREAD.get() + Duration::from_millis((process.own + process.ended_children) * TICK_MS));
    }
}

/// Times are in ticks.
struct Process {
    parent: u32,
    own: u64,
    ended_children: u64,
}

impl Process {
    fn read(pid: u32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // Field 2, the name, may contain spaces. The numbers are those of proc_pid_stat(5).
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            parent: field(4)?.try_into().ok()?,
            own: field(14)? + field(15)?,
            ended_children: field(16)? + field(17)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_time_of_grandchildren_counts_before_and_after_the_child_is_reaped() {
        let before = of_descendants();
        // The kernel ends the loop after a second of CPU time.
        let busy = "exec 2>/dev/null; (ulimit -t 1; while :; do :; done); true";
        let mut child = Command::new("sh").args(["-c", busy]).spawn().unwrap();
        account(&child);
        let unreaped = of_descendants() - before;
        child.wait().unwrap();
        // On a busy computer, the limit counts whole ticks in which the loop ran only for a part.
        for time in [of_this_thread(), unreaped, of_descendants() - before] {
            assert!(time >= Duration::from_millis(300), "{time:?}");
        }
        assert!(of_this_thread() < Duration::from_secs(2));
    }
}
