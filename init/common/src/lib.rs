//! What PID 1 and the other processes of a machine share: files, time, the console and the control protocol.

pub mod cgroup;
pub mod console;
pub mod control;
pub mod directories;
pub mod disk_requests;
pub mod disks;
pub mod etcd;
pub mod files;
pub mod image;
pub mod log_command;
pub mod memory;
pub mod monotonic;
pub mod mounts;
pub mod notify;
pub mod paths;
pub mod process;
pub mod socket;
pub mod text;
pub mod upgrade;
