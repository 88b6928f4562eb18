//! `init keepalived` runs keepalived, which gives the cluster's VIP to one load balancer or control
//! plane (VRRP).
//!
//! A killed keepalived leaves the address on its machine while another machine takes it over. So this process removes the
//! address before keepalived starts and after every exit of keepalived.

mod address;
mod listening;
mod settings;
mod task;
pub mod tickle;

use std::process::ExitCode;
use std::thread;

use node_common::notify::Notifier;
use node_common::process;

pub fn main(arguments: &[String]) -> ExitCode {
    process::log_to_stdout();
    if arguments.is_empty() {
        let mut notifier = Notifier::from_environment();
        notifier.ready();
        notifier.status("the cluster has no VIP");
        // A config with one restarts this process.
        loop {
            thread::park();
        }
    }
    let Some(settings) = settings::parse(arguments) else {
        tracing::error!("usage: init keepalived [--address=ADDRESS --own=ADDRESS --peers=FILE PROBE…]");
        return ExitCode::from(2);
    };
    process::run(|| task::run(&settings))
}
