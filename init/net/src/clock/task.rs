//! Asks time servers and sets the clock.

use std::io;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use jiff::{SignedDuration, Timestamp};
use machine_config::families::{Family, Ip as _};
use node_common::files::{self, FileError};
use node_common::image::{Image, ImageError};
use node_common::notify::Notifier;
use node_common::paths;
use rsntp::{Config, SntpClient};
use runtime::machine::{self, MachineError};

use super::discipline::{Bounds, Correction, Decision, Discipline};
use super::servers;

const SERVER_TIMEOUT: Duration = Duration::from_secs(1);
/// Largest list of servers.
const LIST_MAX: u64 = 4096;

#[derive(Debug, thiserror::Error)]
pub enum ClockAgentError {
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{doing}: {source}")]
    Clock { doing: &'static str, source: io::Error },
}

/// Runs the agent until an error occurs.
pub fn run() -> Result<(), ClockAgentError> {
    let bounds =
        Bounds::new(Image::load(Path::new(paths::IMAGE))?.built, machine::load_plain()?.header.issued);
    let mut notifier = Notifier::from_environment();
    let mut discipline = Discipline::new(bounds);
    let start = Instant::now();
    for round in 0_usize.. {
        // The list changes with the DHCP lease.
        let mut servers = read_servers()?;
        if !servers.is_empty() {
            let first = round % servers.len();
            servers.rotate_left(first);
        }
        let was_ready = discipline.is_ready();
        let (decision, reason) = match ask(&servers, bounds) {
            Ok(offset) => (discipline.answered(offset), String::new()),
            Err(reason) => (discipline.unanswered(start.elapsed(), Timestamp::now()), reason),
        };
        carry_out(decision, &reason, &mut notifier)?;
        if discipline.is_ready() && !was_ready {
            notifier.ready();
        }
        thread::sleep(decision.interval());
    }
    Ok(())
}

/// `reason` says why there is no answer.
fn carry_out(decision: Decision, reason: &str, notifier: &mut Notifier) -> Result<(), ClockAgentError> {
    match decision {
        Decision::Correct(correction) => correct(correction)?,
        Decision::Confirm(offset) => {
            tracing::warn!(
                offset_s = offset.as_secs(),
                "a time server disagrees with the clock, asking again"
            );
        }
        Decision::KeepTime => tracing::warn!(reason, "no time server answers"),
        Decision::AskAgain | Decision::Wait => {}
        Decision::Continue => {
            tracing::warn!(reason, "no time server answers, continuing with the machine's clock");
        }
        Decision::Blocked => notifier.problem(&format!(
            "waiting for the time: the clock says {}, which cannot be right, and {reason}",
            Timestamp::now()
        )),
    }
    Ok(())
}

fn read_servers() -> Result<Vec<String>, FileError> {
    let text = files::read_text(Path::new(paths::TIME_SERVERS), LIST_MAX)?;
    Ok(servers::parse(&text))
}

/// Returns the offset from the first credible answer: what must be added to the machine's clock.
fn ask(servers: &[String], bounds: Bounds) -> Result<SignedDuration, String> {
    let client = |family: Family| {
        SntpClient::with_config(
            Config::default().timeout(SERVER_TIMEOUT).bind_address((family.unspecified(), 0).into()),
        )
    };
    let mut reasons = Vec::new();
    for server in servers {
        let answer = servers::resolve(server).and_then(|address| {
            client(address.family()).synchronize(address).map_err(|error| error.to_string())
        });
        let offset = match answer {
            Ok(answer) => SignedDuration::try_from_secs_f64(answer.clock_offset().as_secs_f64()),
            Err(error) => {
                reasons.push(format!("{server}: {error}"));
                continue;
            }
        };
        match offset.and_then(|offset| Ok((offset, Timestamp::now().checked_add(offset)?))) {
            Ok((offset, time)) if bounds.contain(time) => return Ok(offset),
            Ok((_, time)) => {
                reasons.push(format!("{server} says {time}, which is outside the cluster's lifetime"))
            }
            Err(error) => reasons.push(format!("{server}: {error}")),
        }
    }
    Err(format!("no time server answers ({})", reasons.join("; ")))
}

fn correct(correction: Correction) -> Result<(), ClockAgentError> {
    let failed = |doing| move |source| ClockAgentError::Clock { doing, source };
    let milliseconds = |offset: SignedDuration| i64::try_from(offset.as_millis()).unwrap_or(i64::MAX);
    match correction {
        Correction::None => {}
        Correction::Slew(offset) => {
            tracing::info!(offset_ms = milliseconds(offset), "slewing the clock");
            let microseconds = i64::try_from(offset.as_micros()).unwrap_or(0);
            node_sys::clock::slew(microseconds).map_err(failed("slewing the clock"))?;
        }
        Correction::Step(offset) => {
            let time = Timestamp::now()
                .checked_add(offset)
                .map_err(|error| failed("setting the clock")(io::Error::other(error)))?;
            node_sys::clock::step(SystemTime::from(time)).map_err(failed("setting the clock"))?;
            tracing::info!(offset_ms = milliseconds(offset), now = %Timestamp::now(), "clock set");
        }
    }
    // The kernel writes the time to the hardware clock only while the clock counts as synchronised.
    node_sys::clock::mark_synchronised().map_err(failed("marking the clock as synchronised"))
}
