//! The inspect agent: probes, captures and files for the node API, which has no capabilities itself.

mod capture;
mod console;
mod dns;
mod filter;
mod probe;
mod read;
mod tls;

use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;
use std::time::Duration;

use machine_config::service::Group;
use node_api::inspect::{AgentRequest, Probes};
use node_api::limits::STALLED_WITHIN;
use node_common::files::FileError;
use node_common::notify::Notifier;
use node_common::paths;
use node_common::socket;

const CLIENTS_MAX: usize = 4;
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// Runs until an error.
pub fn run() -> Result<(), FileError> {
    let notifier = Notifier::from_environment();
    let listener = socket::listen(Path::new(paths::INSPECT_SOCKET), Group::Inspect)?;
    notifier.ready();
    thread::spawn(move || console::watch(notifier));
    let mut clients: Vec<thread::JoinHandle<io::Result<()>>> = Vec::new();
    loop {
        let started = listener.accept().and_then(|(client, _)| {
            clients.retain(|client| !client.is_finished());
            let is_busy = clients.len() >= CLIENTS_MAX;
            // An error means that the client has left.
            match is_busy {
                true => drop(refuse(&client)),
                false => clients.push(thread::Builder::new().spawn(move || answer(&client))?),
            }
            Ok(())
        });
        if let Err(error) = started {
            tracing::warn!(%error, "accepting a client");
            thread::sleep(ERROR_PAUSE);
        }
    }
}

fn request(client: &UnixStream) -> io::Result<AgentRequest> {
    client.set_read_timeout(Some(STALLED_WITHIN))?;
    client.set_write_timeout(Some(STALLED_WITHIN))?;
    socket::receive(&mut BufReader::new(client))
}

fn refuse(client: &UnixStream) -> io::Result<()> {
    request(client)?;
    socket::send(
        client,
        &Err::<(), _>(format!("{CLIENTS_MAX} probes or captures are running: try again later")),
    )
}

fn answer(client: &UnixStream) -> io::Result<()> {
    match request(client)? {
        AgentRequest::Probe(request) => {
            socket::send(client, &probe::all(&request.checks).map(|results| Probes { results }))
        }
        AgentRequest::Read(request) => socket::send(client, &read::read(Path::new("/"), &request.path)),
        AgentRequest::Capture(request) => capture::serve(client, &request),
    }
}
