//! The pstore agent logs the last kernel messages of a crashed boot, then deletes them: pstore is small.

mod parts;
mod task;

pub use task::run;
