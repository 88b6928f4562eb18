//! The debug agent runs an operator's image on the host, with all privileges. It needs neither containerd nor runc, which
//! some roles lack and which may be the broken part.

mod root;
mod session;

use std::io::BufReader;
use std::path::Path;
use std::thread;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use machine_config::service::Group;
use node_api::inspect::DebugRequest;
use node_api::limits::{DEBUG_BYTES_MAX, STALLED_WITHIN};
use node_common::image::Image;
use node_common::notify::Notifier;
use node_common::process::Outcome;
use node_common::socket;
use node_common::text::one_line;
use node_common::{files, paths};

const NOTE_CHARS_MAX: usize = 300;

/// Serves one client at a time, until the end of the day `until`.
pub fn run(until: &str) -> Outcome {
    let until: Date = until.parse()?;
    let built = Image::load(Path::new(paths::IMAGE))?.built;
    let listener = socket::listen(Path::new(paths::DEBUG_SOCKET), Group::Inspect)?;
    Notifier::from_environment().ready();
    let mut running: Option<thread::JoinHandle<()>> = None;
    socket::serve(&listener, STALLED_WITHIN, &mut |client| {
        let mut client = BufReader::new(client);
        let (name, request): (String, DebugRequest) = socket::receive(&mut client)?;
        let outcome = match running.as_ref().is_some_and(|session| !session.is_finished()) {
            true => Err("another debug container is running on this machine".to_owned()),
            false => {
                check(&request, until, Timestamp::now().max(built)).and_then(|()| record(&name, &request))
            }
        };
        socket::send(client.get_ref(), &outcome)?;
        if outcome.is_ok() {
            running = Some(thread::spawn(move || session::run(client, &request)));
        }
        Ok(())
    })
}

fn check(request: &DebugRequest, until: Date, now: Timestamp) -> Result<(), String> {
    if now.to_zoned(TimeZone::UTC).date() > until {
        Err(format!("debug containers were allowed until {until}: change debug-until in [system]"))
    } else if request.layers.iter().fold(0, |sum: u64, layer| sum.saturating_add(*layer)) > DEBUG_BYTES_MAX {
        Err(format!("the image has more than {} GiB", DEBUG_BYTES_MAX >> 30))
    } else if request.command.is_empty() {
        Err("the image has no command: name one after --".to_owned())
    } else {
        Ok(())
    }
}

/// Leaves the note that `slipway status` shows.
fn record(client: &str, request: &DebugRequest) -> Result<(), String> {
    tracing::warn!(client, image = request.image, command = ?request.command, "starting a debug container");
    let note = format!("{client} ran the debug container {} at {:.0}", request.image, Timestamp::now());
    let note = format!("{}; a reboot clears this", one_line(&note, NOTE_CHARS_MAX));
    files::replace(Path::new(paths::DEBUG_USED), note.as_bytes(), 0o644)
        .map(drop)
        .map_err(|it| it.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_run_until_the_end_of_the_last_day() {
        let request = DebugRequest { command: vec!["sh".to_owned()], ..DebugRequest::default() };
        let check = |request, now: &str| check(request, jiff::civil::date(2027, 1, 31), now.parse().unwrap());
        assert_eq!(check(&request, "2027-01-31T23:59:59Z"), Ok(()));
        assert!(check(&request, "2027-02-01T00:00:00Z").unwrap_err().contains("until 2027-01-31"));
        let huge = DebugRequest { layers: vec![u64::MAX, 2], ..request.clone() };
        assert!(check(&huge, "2027-01-01T00:00:00Z").unwrap_err().contains("2 GiB"));
    }
}
