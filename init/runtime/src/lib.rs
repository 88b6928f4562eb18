//! Code that the agents share. Each agent is a process of its own: `init agent NAME`.

pub mod api;
pub mod health;
pub mod http;
pub mod machine;
pub mod restart;
