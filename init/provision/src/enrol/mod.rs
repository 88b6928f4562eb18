//! The enrolment agent: a machine without a config requests one from `slipway serve`, before any disk is chosen.
//!
//! The arguments for it come from the network boot, and are kept on the disk for a machine that is reset later.
//!
//! The request has a new public key, and the console shows the key's code. Once an operator has approved the code, the
//! server sends the config encrypted to the key. The config agent then verifies its signature, as for any other config.
//!
//! If the machine cannot choose its disk, the agent sends the list of disks, and receives the operator's choice.
//!
//! In a cloud, the agent reads the user data instead. Without a server or a cloud, it waits for an operator.

mod arguments;
mod client;
mod identity;
mod link;
mod network;
mod stub;
mod task;
mod user_data;
mod waiting;

pub use task::{EnrolError, run, run_again};
