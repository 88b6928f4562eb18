//! HTTP/1.1 for the agents. Streams and bodies are boxed, so that `init` has one copy of hyper's client.

mod client;
pub mod server;
mod url;

use std::io;
use std::pin::{Pin, pin};

pub use client::{Body, Connection, HttpError, Server, Stream, body, read};
pub use url::connect;

/// Runs a future on this thread. Does not wait for a name lookup that the future has given up.
pub fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    let mut output = None;
    run(pin!(async { output = Some(future.await) }))?;
    output.ok_or_else(|| io::ErrorKind::Interrupted.into())
}

/// Not generic, so that `init` has one copy of the scheduler.
fn run(future: Pin<&mut dyn Future<Output = ()>>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(future);
    runtime.shutdown_background();
    Ok(())
}
