//! The disks agent: answers the node API's requests about disks, watches their health, and trims file systems.

mod health;
mod server;
mod trim;

use std::path::Path;
use std::thread;
use std::time::Duration;

use machine_config::service::Group;
use node_common::disk_requests::SOCKET;
use node_common::files::FileError;
use node_common::notify::Notifier;

use crate::socket;

const PAUSE: Duration = Duration::from_secs(600);

/// Runs until an error.
pub fn run() -> Result<(), FileError> {
    let mut notifier = Notifier::from_environment();
    let listener = socket::listen(Path::new(SOCKET), Group::Control)?;
    notifier.ready();
    thread::spawn(move || server::serve(&listener));
    // PID 1 drops problems from before the service was ready.
    thread::sleep(Duration::from_secs(1));
    if let Some(problem) = server::cannot_install() {
        notifier.problem(&problem);
    }
    let mut readings = health::Readings::new();
    loop {
        for error in [health::publish(&mut readings), trim::if_due()].into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "looking after the disks");
        }
        thread::sleep(PAUSE);
    }
}
