//! The clock agent: sets the clock by SNTP before any certificate is made or checked.

mod discipline;
mod servers;
mod task;

pub use servers::servers;
pub use task::{ClockAgentError, run};
