//! The logind agent delays a shutdown until the kubelet has stopped its pods. The kubelet supports only
//! systemd-logind's inhibitor locks, over D-Bus.

mod bus;
mod containers;
mod lock;
mod task;

pub use task::{LogindError, run};
