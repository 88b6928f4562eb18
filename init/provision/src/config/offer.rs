//! The sockets on which apid hands over configs from the node API.
//!
//! The client sends a signed config, closes its side and reads the answer: a `Result<ConfigChange, String>` in JSON.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use machine_config::service::Group;
use node_api::limits::CONFIG_BYTES_MAX;
use node_api::reply::ConfigChange;
use node_common::files::FileError;
use node_common::paths;
use node_common::socket;

const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Offer {
    pub envelope: Vec<u8>,
    /// The operator will confirm new network settings.
    pub is_trial: bool,
    client: UnixStream,
}

impl Offer {
    pub(super) fn answer(mut self, answer: &Result<ConfigChange, String>) {
        let bytes = serde_json::to_vec(answer).unwrap_or_default();
        if let Err(error) = self.client.write_all(&bytes) {
            tracing::warn!(%error, "answering the node API");
        }
    }
}

/// Listens for members of [`Group::Control`].
pub(super) fn listen() -> Result<Receiver<Offer>, FileError> {
    // One client at a time: others wait in the kernel's queue.
    let (offers, received) = sync_channel(0);
    for (path, is_trial) in [(paths::CONFIG_SOCKET, false), (paths::CONFIG_TRIAL_SOCKET, true)] {
        accept(socket::listen(Path::new(path), Group::Control)?, is_trial, offers.clone());
    }
    Ok(received)
}

fn accept(listener: UnixListener, is_trial: bool, offers: SyncSender<Offer>) {
    thread::spawn(move || {
        socket::serve(&listener, CLIENT_TIMEOUT, &mut |client| {
            let mut envelope = Vec::new();
            // A longer one is damaged, so its signature is refused.
            (&client).take(CONFIG_BYTES_MAX as u64).read_to_end(&mut envelope)?;
            offers.send(Offer { envelope, is_trial, client }).map_err(|_| io::ErrorKind::BrokenPipe.into())
        })
    });
}
