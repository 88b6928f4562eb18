//! Holds a pod's namespaces while its containers come and go. In a shared PID namespace it also reaps orphans.

use std::io;
use std::process::ExitCode;

use node_sys::event::{Interest, Poll, Signal, Signals};
use node_sys::process::reap;

fn main() -> ExitCode {
    // As Kubernetes' own program. kubeadm's health check waits for the exit.
    if std::env::args_os().any(|argument| argument == "-v") {
        println!("pause {}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    match hold() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("pause: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns after SIGTERM or SIGINT.
fn hold() -> io::Result<()> {
    let signals = Signals::listen()?;
    let poll = Poll::new()?;
    poll.add(&signals, 0, Interest::Read)?;
    // Children may have exited before signals were enabled.
    reap_all()?;
    loop {
        poll.wait(None)?;
        while let Some(signal) = signals.next()? {
            match signal {
                Signal::Child => reap_all()?,
                Signal::Terminate | Signal::Interrupt => return Ok(()),
                _ => {}
            }
        }
    }
}

fn reap_all() -> io::Result<()> {
    while reap()?.is_some() {}
    Ok(())
}
