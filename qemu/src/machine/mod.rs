//! Machines. `power` decides, `uml` and `qemu` are the drivers, `runner` executes.

mod boot_loader;
mod console;
#[cfg(target_os = "linux")]
mod cpus;
mod driver;
mod kvm;
mod place;
mod power;
mod qemu;
mod qmp;
#[cfg(target_os = "linux")]
mod reaper;
#[cfg(target_os = "linux")]
mod runner;
#[cfg(target_os = "linux")]
mod slow_disk;
mod spec;
mod start;
mod status;
mod uml;

pub use boot_loader::{BootLoader, Selected};
pub use console::LAB_PREFIX;
pub(crate) use console::read as read_pipe;
pub(crate) use driver::Driver;
pub use kvm::kvm_works;
pub use place::Place;
pub(crate) use place::UEFI_VARIABLES;
#[cfg(target_os = "linux")]
pub use place::memory_directory;
pub(crate) use power::Event;
pub use power::{CRASH_LIMIT, CRASH_WINDOW, Off};
pub(crate) use qemu::Qemu;
pub use qemu::{Accelerator, QemuProgram};
#[cfg(target_os = "linux")]
pub(crate) use reaper::Reaper;
#[cfg(target_os = "linux")]
pub(crate) use runner::Machine;
pub use spec::{Boot, Create, Disk, DiskDevice, Firmware, MachineSpec, NicModel};
pub use status::{MachineStatus, POWER_ON, PowerState};
pub(crate) use uml::{Uml, longest_socket};
