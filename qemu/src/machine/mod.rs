//! Machines. `power` decides, `uml` and `qemu` are the drivers, `runner` executes.

mod boot_loader;
mod console;
mod driver;
mod kvm;
mod place;
mod power;
mod qemu;
mod qmp;
mod reaper;
mod runner;
mod slow_disk;
mod spec;
mod start;
mod uml;

pub use boot_loader::{BootLoader, Selected};
pub use console::LAB_PREFIX;
pub(crate) use console::read as read_pipe;
pub(crate) use driver::Driver;
pub use kvm::kvm_works;
pub(crate) use place::UEFI_VARIABLES;
pub use place::{Place, memory_directory};
pub(crate) use power::Event;
pub use power::{CRASH_LIMIT, CRASH_WINDOW, Off};
pub(crate) use qemu::Qemu;
pub use qemu::{Accelerator, QemuProgram};
pub(crate) use reaper::Reaper;
pub(crate) use runner::Machine;
pub use runner::{MachineStatus, POWER_ON, PowerState};
pub use spec::{Boot, Create, Disk, DiskDevice, Firmware, MachineSpec, NicModel};
pub(crate) use uml::{Uml, longest_socket};
