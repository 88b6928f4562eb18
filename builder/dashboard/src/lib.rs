//! The dashboard's page, and its server on this computer. `fleet::monitor` has the data.

mod guard;
mod server;

pub use guard::Guard;
pub use server::Server;
