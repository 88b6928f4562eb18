//! The web dashboard: `monitor` watches a cluster, and `server` serves the page on this computer.

mod guard;
pub mod monitor;
mod server;

pub use guard::Guard;
pub use server::Server;
