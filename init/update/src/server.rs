//! Serves the node API.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use node_api::limits::STALLED_WITHIN;
use node_common::upgrade::UpgradeRequest;
use serde::Serialize;

use super::updater::Updater;

const REQUEST_MAX: u64 = 256;

/// Serves each client in a thread of its own, so that the status can be read during an upgrade.
pub(super) fn run(listener: &UnixListener, updater: &Arc<Updater>) {
    loop {
        let Ok((stream, _)) = listener.accept() else {
            thread::sleep(Duration::from_secs(1));
            continue;
        };
        let updater = Arc::clone(updater);
        // An error means that the client has left.
        let serve = move || drop(serve(&stream, &updater));
        let _ = thread::Builder::new().name("client".to_owned()).spawn(serve);
    }
}

fn serve(stream: &UnixStream, updater: &Updater) -> io::Result<()> {
    stream.set_read_timeout(Some(STALLED_WITHIN))?;
    stream.set_write_timeout(Some(STALLED_WITHIN))?;
    let mut reader = BufReader::with_capacity(1 << 20, stream);
    let mut line = Vec::new();
    reader.by_ref().take(REQUEST_MAX).read_until(b'\n', &mut line)?;
    match serde_json::from_slice(&line)? {
        UpgradeRequest::Status => reply(stream, &Ok(updater.status())),
        UpgradeRequest::Offer => reply(stream, &updater.offer(&mut reader)),
        UpgradeRequest::Write => reply(stream, &updater.write(&mut reader)),
        UpgradeRequest::Boot => reply(stream, &updater.boot()),
        UpgradeRequest::Previous => reply(stream, &updater.previous()),
        UpgradeRequest::Rollback => reply(stream, &updater.roll_back()),
    }
}

fn reply<T: Serialize>(mut stream: &UnixStream, outcome: &Result<T, String>) -> io::Result<()> {
    let mut line = serde_json::to_vec(outcome)?;
    line.push(b'\n');
    stream.write_all(&line)
}
