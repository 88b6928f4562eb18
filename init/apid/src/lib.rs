//! The node API server: HTTPS with client certificates, on one port and without privileges.
//!
//! `server` accepts connections, `answer` handles requests. Data comes from PID 1, logd, /proc and /sys.

mod agent;
pub mod answer;
mod audit_log;
mod chain;
mod client_limits;
mod config;
mod error;
mod etcd;
pub mod host;
mod inspect;
mod logd_client;
pub mod logs;
mod metrics;
pub mod pid1;
mod server;
mod stream;
mod task;
mod verbs;
mod view;

#[cfg(test)]
mod tests;

pub use task::run;
