//! Serves the node API.

use std::io::{self, BufReader};
use std::os::unix::net::{UnixListener, UnixStream};

use node_api::limits::STALLED_WITHIN;
use node_common::socket;
use node_common::upgrade::UpgradeRequest;

use super::updater::Updater;

const CLIENTS_MAX: usize = 64;

/// Serves each client in a thread of its own, so that the status can be read during an upgrade.
pub(super) fn run(listener: &UnixListener, updater: &Updater) {
    socket::serve_in_threads(listener, STALLED_WITHIN, (CLIENTS_MAX, "upgrade requests"), &|client| {
        serve(client, updater)
    })
}

fn serve(stream: &UnixStream, updater: &Updater) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(1 << 20, stream);
    match socket::receive(&mut reader)? {
        UpgradeRequest::Status => socket::send(stream, &Ok::<_, ()>(updater.status())),
        UpgradeRequest::Offer => socket::send(stream, &updater.offer(&mut reader)),
        UpgradeRequest::Write => socket::send(stream, &updater.write(&mut reader)),
        UpgradeRequest::Boot => socket::send(stream, &updater.boot()),
        UpgradeRequest::Previous => socket::send(stream, &updater.previous()),
        UpgradeRequest::Rollback => socket::send(stream, &updater.roll_back()),
    }
}
