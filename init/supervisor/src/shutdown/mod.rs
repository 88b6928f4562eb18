//! Shuts the machine down.
//!
//! `sequence` has the phases and their deadlines, `services` stops services within the event loop, and this file does
//! the rest: unmount, sync, reboot. Unmounting and syncing may hang in the kernel, so child processes do it.

pub(crate) mod sequence;
pub(crate) mod services;
pub mod unmount;
pub(crate) mod watchdog;

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use node_common::cgroup;
use node_common::console::{Console, Subject};
use node_common::control::message::ShutdownKind;
use node_common::monotonic::Monotonic;
use node_sys::spawn::Spawn;
use node_sys::{event, kexec, power, process};

use self::sequence::{Phase, ShutdownSequence};
use self::watchdog::Watchdog;

/// The programs' argument that unmounts file systems.
pub const UNMOUNT: &str = "unmount";
/// The programs' argument that writes caches to disk.
pub const SYNC: &str = "sync";
/// The last line of both. The process itself may never end: a thread can hang in the kernel.
const DONE: &str = "done";

const KILL_TIMEOUT: Duration = Duration::from_secs(1);
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Ends the machine once services have stopped. Returns only if the kernel refuses.
pub fn finish(mut console: Console, mut sequence: ShutdownSequence, mut watchdog: Watchdog) {
    kill_everything(&mut console, &mut watchdog);
    while sequence.phase() < Phase::Unmount {
        sequence.advance(true, Monotonic::now());
    }
    for command in [UNMOUNT, SYNC] {
        let deadline = sequence.deadline().unwrap_or_else(Monotonic::now);
        run_helper(command, deadline, &mut console, &mut watchdog);
        sequence.advance(true, Monotonic::now());
    }
    let (text, reboot): (_, fn() -> io::Result<()>) = match sequence.kind() {
        ShutdownKind::Reboot => ("rebooting", || kexec::start().or_else(|_| power::restart())),
        ShutdownKind::PowerOff => ("powering off", power::power_off),
    };
    console.say(Monotonic::now(), Subject::Machine, text);
    wait_until(Monotonic::now().after(CONSOLE_TIMEOUT), &mut watchdog, || {
        console.flush();
        !console.is_behind()
    });
    if let Err(error) = reboot() {
        problem(&mut console, &format!("{text}: {error}"));
    }
    // The kernel's emergency reboot. If that fails, PID 1 exits and the kernel panics.
    let _ = fs::write("/proc/sysrq-trigger", "b");
}

fn kill_everything(console: &mut Console, watchdog: &mut Watchdog) {
    let killed = cgroup::others(&[]).iter().try_for_each(|path| cgroup::kill(path)).and(process::kill_all());
    if let Err(error) = killed {
        problem(console, &format!("killing processes: {error}"));
    }
    let is_done = wait_until(Monotonic::now().after(KILL_TIMEOUT), watchdog, || {
        while let Ok(Some(_)) = process::reap() {}
        !process::has_children()
    });
    if !is_done {
        problem(console, "some processes cannot be killed");
    }
}

/// Runs `init COMMAND` until it prints [`DONE`] or the deadline has passed, and prints its other lines as problems.
fn run_helper(command: &str, deadline: Monotonic, console: &mut Console, watchdog: &mut Watchdog) {
    let mut output = None;
    let mut lines = Vec::new();
    let mut failure = None;
    let is_done = wait_until(deadline, watchdog, || {
        while let Ok(Some(_)) = process::reap() {}
        // Memory and process numbers may be short until other processes have ended.
        if output.is_none() {
            match start_helper(command) {
                Ok(started) => output = Some(started),
                Err(error) => failure = Some(error),
            }
        }
        let Some(output) = &output else { return false };
        let mut buffer = [0; 4096];
        while let Ok(Some(length @ 1..)) = event::read_now(output, &mut buffer) {
            lines.extend_from_slice(buffer.get(..length).unwrap_or_default());
        }
        String::from_utf8_lossy(&lines).lines().any(|line| line == DONE)
    });
    for line in String::from_utf8_lossy(&lines).lines().filter(|line| *line != DONE) {
        problem(console, line);
    }
    match failure {
        Some(error) if output.is_none() => problem(console, &format!("starting `init {command}`: {error}")),
        _ if !is_done => problem(console, &format!("`init {command}` takes too long, continuing without it")),
        _ => {}
    }
}

fn start_helper(command: &str) -> io::Result<std::os::fd::OwnedFd> {
    let (output, writer) = event::pipe()?;
    Spawn {
        command: &["/proc/self/exe".to_owned(), command.to_owned()],
        environment: &[],
        output: writer.as_fd(),
        cgroup: None,
        user: None,
        groups: &[],
        sandbox: None,
        open_files: None,
        oom_score_adjust: 0,
    }
    .start()?;
    Ok(output)
}

/// Prints a line of `init unmount` or `init sync`. `println!` would panic without a reader.
fn print(text: &str) {
    let _ = event::write_now(io::stdout(), format!("{text}\n").as_bytes());
}

/// The program `init sync`.
pub fn sync() {
    power::sync();
    print(DONE);
}

fn problem(console: &mut Console, text: &str) {
    console.say(Monotonic::now(), Subject::Machine, &format!("problem: {text}"));
}

/// Polls `is_done` until the deadline, and pings the watchdog.
fn wait_until(deadline: Monotonic, watchdog: &mut Watchdog, mut is_done: impl FnMut() -> bool) -> bool {
    loop {
        if is_done() {
            return true;
        }
        let now = Monotonic::now();
        if now >= deadline {
            return false;
        }
        watchdog.ping(now);
        thread::sleep(POLL_INTERVAL);
    }
}
