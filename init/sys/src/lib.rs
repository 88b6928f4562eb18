//! Thin functions over system calls: the only unsafe code on a machine.
//!
//! They return owned descriptors and `io::Error`s, and contain no policy.

pub mod block;
pub mod clock;
pub mod container;
pub mod dm;
pub mod ethtool;
pub mod event;
pub mod host;
pub mod icmp;
pub mod kexec;
pub mod loop_device;
pub mod module;
pub mod mount;
pub mod no_links;
pub mod notify;
pub mod packet;
pub mod power;
pub mod process;
pub mod reexec;
pub mod sandbox;
pub mod seqpacket;
pub mod spawn;
pub mod tcp;
pub mod uncached;
pub mod uptime;
pub mod watchdog;
