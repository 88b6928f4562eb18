//! The inspect agent: probes, captures and files for the node API, which has no capabilities itself.

mod capture;
mod console;
pub mod dns;
mod filter;
mod probe;
mod read;
mod tls;

use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;

use machine_config::service::Group;
use node_api::inspect::{AgentRequest, Probes};
use node_api::limits::STALLED_WITHIN;
use node_common::files::FileError;
use node_common::notify::Notifier;
use node_common::paths;
use node_common::socket;

const CLIENTS_MAX: usize = 4;

/// Runs until an error.
pub fn run() -> Result<(), FileError> {
    let notifier = Notifier::from_environment();
    let listener = socket::listen(Path::new(paths::INSPECT_SOCKET), Group::Inspect)?;
    notifier.ready();
    thread::spawn(move || console::watch(notifier));
    socket::serve_in_threads(&listener, STALLED_WITHIN, (CLIENTS_MAX, "probes or captures"), &answer)
}

fn answer(client: &UnixStream) -> io::Result<()> {
    match socket::receive(&mut BufReader::new(client))? {
        AgentRequest::Probe(request) => {
            socket::send(client, &probe::all(&request.checks).map(|results| Probes { results }))
        }
        AgentRequest::Read(request) => socket::send(client, &read::read(Path::new("/"), &request.path)),
        AgentRequest::Capture(request) => capture::serve(client, &request),
    }
}
