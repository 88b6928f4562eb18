//! The update agent writes a new system beside the running one. After the first boot it keeps the system, or returns to
//! the old one.
//!
//! The boot partition's file names are the state: see `image_format::kernel_name`. The running kernel and slot never
//! change, so every interruption leaves a system that boots.

mod blocks;
mod efi;
mod error;
mod failure;
pub mod install;
mod kernels;
pub mod kexec;
mod offer;
mod partitions;
mod record;
pub mod replica;
pub mod secure_boot;
mod server;
mod system;
mod trial;
mod updater;
mod write;

use std::path::Path;
use std::sync::Arc;
use std::thread;

use machine_config::service::Group;
use node_common::files::FileError;
use node_common::notify::Notifier;
use node_common::socket;
use node_common::upgrade::SOCKET;
use updater::Updater;

/// Runs until an error.
pub fn run() -> Result<(), FileError> {
    let mut notifier = Notifier::from_environment();
    let listener = socket::listen(Path::new(SOCKET), Group::Control)?;
    let updater = Arc::new(Updater::start());
    notifier.ready();
    let serving = Arc::clone(&updater);
    let server = thread::spawn(move || server::run(&listener, &serving));
    updater.finish_upgrade(&mut notifier);
    // The server ends only if it panics, and then PID 1 restarts the agent.
    let _ = server.join();
    Ok(())
}
