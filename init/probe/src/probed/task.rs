//! Receives probes from PID 1 and repeats each until it succeeds, times out or is cancelled.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use node_common::control::message::{Answer, PACKET_MAX, ProbeResult, Request};
use node_common::control::{CONTROL, WireError};
use node_sys::seqpacket::{Connection, Received};

use super::result;
use crate::ProbeSpec;

const PARALLEL_MAX: usize = 8;
const PAUSE: Duration = Duration::from_millis(50);
/// The pause is this many times the duration of an attempt, so that TLS handshakes do not slow down the
/// starting service.
const PAUSE_FACTOR: u32 = 4;
/// The default reserves 2 MiB per thread.
const STACK: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ProbedError {
    #[error("connecting to PID 1 at {CONTROL}: {0}")]
    Control(#[from] io::Error),
    #[error("reading from PID 1: {0}")]
    Wire(#[from] WireError),
    #[error("PID 1 refused: {0}")]
    Refused(String),
}

#[derive(Debug)]
struct PendingProbe {
    number: u64,
    words: Vec<String>,
    deadline: Instant,
}

#[derive(Debug, Default)]
struct QueueState {
    pending: VecDeque<PendingProbe>,
    running: BTreeSet<u64>,
    cancelled: BTreeSet<u64>,
}

#[derive(Debug)]
struct ProbeQueue {
    state: Mutex<QueueState>,
    more: Condvar,
    pid1: Connection,
}

/// Returns when PID 1 closes the connection.
pub fn run() -> Result<(), ProbedError> {
    let pid1 = Connection::connect(Path::new(CONTROL))?;
    pid1.send(&Request::Probing.encode()?, &[])?;
    serve(pid1)
}

fn serve(pid1: Connection) -> Result<(), ProbedError> {
    let queue = Arc::new(ProbeQueue { state: Mutex::default(), more: Condvar::new(), pid1 });
    for _ in 0..PARALLEL_MAX {
        let queue = Arc::clone(&queue);
        thread::Builder::new().stack_size(STACK).spawn(move || queue.work())?;
    }
    let mut buffer = vec![0; PACKET_MAX];
    loop {
        match queue.pid1.receive(&mut buffer)? {
            Received::Packet(len, _) => match Answer::decode(buffer.get(..len).unwrap_or_default())? {
                Answer::Probe { probe, words, timeout_ms } => {
                    let deadline = Instant::now() + Duration::from_millis(u64::from(timeout_ms));
                    queue.add(PendingProbe { number: probe, words, deadline });
                }
                Answer::CancelProbe(probe) => queue.cancel(probe),
                Answer::Refused(why) => return Err(ProbedError::Refused(why)),
                _ => {}
            },
            Received::TooLong | Received::Nothing => {}
            Received::End => return Ok(()),
        }
    }
}

impl ProbeQueue {
    fn add(&self, probe: PendingProbe) {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).pending.push_back(probe);
        self.more.notify_one();
    }

    fn cancel(&self, number: u64) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.pending.retain(|probe| probe.number != number);
        if state.running.contains(&number) {
            state.cancelled.insert(number);
        }
    }

    fn work(&self) {
        loop {
            let probe = self.next();
            let result = self.run_probe(&probe);
            let cancelled = {
                let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
                state.running.remove(&probe.number);
                state.cancelled.remove(&probe.number)
            };
            let answer = Request::Probed { probe: probe.number, result };
            if !cancelled && let Ok(packet) = answer.encode() {
                // If PID 1 is gone, the receiving thread ends the process.
                let _ = self.pid1.send(&packet, &[]);
            }
        }
    }

    fn next(&self) -> PendingProbe {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(probe) = state.pending.pop_front() {
                state.running.insert(probe.number);
                return probe;
            }
            state = self.more.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn run_probe(&self, probe: &PendingProbe) -> ProbeResult {
        let spec = match ProbeSpec::parse(&probe.words) {
            Ok(spec) => spec,
            Err(error) => {
                tracing::warn!(words = ?probe.words, %error, "invalid probe");
                return ProbeResult::Error;
            }
        };
        loop {
            let began = Instant::now();
            let found = result::classify(&crate::run(&spec));
            let took = began.elapsed();
            let over = Instant::now() >= probe.deadline || self.is_cancelled(probe.number);
            if found == ProbeResult::Passed || over {
                return found;
            }
            thread::sleep(PAUSE.max(took.saturating_mul(PAUSE_FACTOR)));
        }
    }

    fn is_cancelled(&self, number: u64) -> bool {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).cancelled.contains(&number)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    struct Pid1(Connection);

    impl Pid1 {
        fn with_probed() -> Self {
            let (ours, theirs) = Connection::pair().unwrap();
            thread::spawn(move || serve(theirs));
            Self(ours)
        }

        fn ask(&self, probe: u64, words: &[&str], timeout_ms: u32) {
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            let packet = Answer::Probe { probe, words, timeout_ms }.encode().unwrap();
            self.0.send(&packet, &[]).unwrap();
        }

        fn answer(&self) -> (u64, ProbeResult) {
            let mut buffer = [0; 64];
            let Received::Packet(len, _) = self.0.receive(&mut buffer).unwrap() else { panic!() };
            match Request::decode(&buffer[..len]).unwrap() {
                Request::Probed { probe, result } => (probe, result),
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_probe_is_repeated_until_it_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let pid1 = Pid1::with_probed();
        pid1.ask(7, &["unix", path.to_str().unwrap()], 10_000);
        thread::sleep(Duration::from_millis(120));
        let _listener = UnixListener::bind(&path).unwrap();
        assert_eq!(pid1.answer(), (7, ProbeResult::Passed));
    }

    #[test]
    fn a_timeout_is_a_failure_and_an_invalid_probe_an_error() {
        let pid1 = Pid1::with_probed();
        pid1.ask(1, &["unix", "/nonexistent/socket"], 60);
        assert_eq!(pid1.answer(), (1, ProbeResult::Failed));
        pid1.ask(2, &["invalid"], 60);
        assert_eq!(pid1.answer(), (2, ProbeResult::Error));
    }

    #[test]
    fn a_cancelled_probe_has_no_result() {
        let pid1 = Pid1::with_probed();
        pid1.ask(1, &["unix", "/nonexistent/socket"], 60_000);
        thread::sleep(Duration::from_millis(60));
        pid1.0.send(&Answer::CancelProbe(1).encode().unwrap(), &[]).unwrap();
        pid1.ask(2, &["invalid"], 60);
        assert_eq!(pid1.answer().0, 2, "the first probe has no result");
    }

    #[test]
    fn queued_probes_run_after_hanging_ones() {
        let pid1 = Pid1::with_probed();
        for probe in 0..8 {
            pid1.ask(probe, &["unix", "/nonexistent/socket"], 100);
        }
        pid1.ask(8, &["invalid"], 100);
        let answered: BTreeSet<u64> = (0..9).map(|_| pid1.answer().0).collect();
        assert_eq!(answered, (0..9).collect());
    }
}
