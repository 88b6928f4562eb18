//! The disks agent: answers the node API's requests about disks, watches their health, and trims file systems.

mod health;
mod layers;
mod period;
mod server;
mod trim;

use std::path::Path;
use std::thread;
use std::time::Duration;

use machine_config::service::Group;
use node_common::disk_requests::SOCKET;
use node_common::files::FileError;
use node_common::notify::Notifier;
use node_common::socket;

pub(crate) use self::period::period;
use crate::Host;
use crate::system_disks::SystemDisks;

const PAUSE: Duration = Duration::from_secs(600);
const LAYERS_POLL: Duration = Duration::from_secs(2);

/// Runs until an error.
pub fn run(host: &'static Host) -> Result<(), FileError> {
    let mut notifier = Notifier::from_environment();
    let listener = socket::listen(Path::new(SOCKET), Group::Control)?;
    notifier.ready();
    let watcher = thread::current();
    thread::spawn(move || server::serve(host, &listener, &watcher));
    // PID 1 drops problems from before the service was ready.
    thread::sleep(Duration::from_secs(1));
    thread::spawn(maintain);
    let (of_install, mut layers) = (server::cannot_install(), layers::Watcher::default());
    loop {
        let of_layers =
            layers.problems(host, &mut notifier).unwrap_or_else(|error| Some(vec![error.to_string()]));
        let of_data = SystemDisks::load()
            .ok()
            .filter(|_| of_layers.is_none())
            .and_then(|it| it.lacks_data().map(str::to_owned));
        match Vec::from_iter(of_layers.iter().flatten().chain(&of_data).chain(&of_install).cloned())
            .join("; ")
            .as_str()
        {
            "" => notifier.solved("the disks are in order"),
            problems => notifier.problem(problems),
        }
        thread::park_timeout(if of_layers.is_some() { LAYERS_POLL } else { PAUSE });
    }
}

fn maintain() {
    let mut readings = health::Readings::new();
    loop {
        for error in [health::publish(&mut readings), trim::if_due()].into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "looking after the disks");
        }
        thread::sleep(PAUSE);
    }
}
