//! `init probe KIND TARGET…` waits until a probe succeeds. It has no timeout of its own.

mod attempt;
pub mod probed;
mod spec;

use std::thread;
use std::time::{Duration, Instant};

pub use attempt::{ProbeError, run};
pub use spec::{ProbeSpec, SpecError};

/// How often a waiting probe logs the last error.
const REMINDER: Duration = Duration::from_secs(15);

pub fn wait(spec: &ProbeSpec) {
    let begun = Instant::now();
    let mut reminded = begun;
    let mut to_read = match spec {
        ProbeSpec::Https { tls, .. } => tls.read_meanwhile.as_slice(),
        _ => &[],
    }
    .iter();
    loop {
        let Err(error) = run(spec) else { return };
        if let Some(path) = to_read.next() {
            attempt::read(path);
            continue;
        }
        let now = Instant::now();
        if now.duration_since(reminded) >= REMINDER {
            reminded = now;
            tracing::info!(waited_s = now.duration_since(begun).as_secs(), %error, "still waiting");
        }
        thread::sleep(pause(now.duration_since(begun)));
    }
}

/// Most services are ready within a second. Later attempts are rarer, because TLS handshakes cost CPU time.
fn pause(waited: Duration) -> Duration {
    match waited.as_millis() {
        0..1_000 => Duration::from_millis(50),
        1_000..5_000 => Duration::from_millis(100),
        _ => Duration::from_millis(250),
    }
}

pub fn main(arguments: &[String]) -> std::process::ExitCode {
    node_common::process::log_to_stdout();
    match ProbeSpec::parse(arguments) {
        Ok(question) => {
            wait(&question);
            std::process::ExitCode::SUCCESS
        }
        Err(error) => {
            tracing::error!("init probe: {error}");
            std::process::ExitCode::from(2)
        }
    }
}
