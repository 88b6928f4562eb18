//! `init probed` runs probes for PID 1, which must not block.

mod result;
mod task;

pub use task::run;
