//! Changes of running machines, one after another, so that clients of the cluster notice nothing.
//!
//! A rollout observes all machines, decides which ones come next, changes them, and begins again.

pub mod configure;
pub mod defragment;
mod drain;
pub(crate) mod dual_stack;
pub mod engine;
mod failed;
pub mod fleet;
mod interrupt;
mod last_upgrade;
pub mod lock;
pub mod machine;
mod observe;
pub mod out_of_service;
pub mod plan;
pub mod reboot;
pub mod rollback;
pub mod shutdown;
#[cfg(test)]
mod simulation;
mod skew;
pub mod stopping;
pub mod systems;
mod unattended;
pub mod updates;
pub mod upgrade;
pub mod window;

pub use engine::{Failure, Report};
pub use fleet::{Fleet, Guard, Preview};
pub use machine::Machine;
pub use plan::{Goal, Plan};
