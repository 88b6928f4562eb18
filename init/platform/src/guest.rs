//! Starts the guest agents of hypervisors. On other hardware they are idle, so that one image fits all machines.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io, thread};

use machine_config::system::GuestAgent;

/// A port can be added to a running VM.
const PORT_POLL: Duration = Duration::from_secs(5);
/// Without the commands that run programs and read or write files.
const QEMU_COMMANDS: &str = "guest-sync,guest-sync-delimited,guest-ping,guest-info,guest-shutdown,guest-get-host-name,\
    guest-get-osinfo,guest-get-time,guest-get-fsinfo,guest-network-get-interfaces,guest-fstrim,guest-fsfreeze-status,\
    guest-fsfreeze-freeze,guest-fsfreeze-freeze-list,guest-fsfreeze-thaw";

/// Returns only errors.
pub fn qemu() -> io::Result<()> {
    let port = loop {
        match qemu_port() {
            Some(port) => break port,
            None => thread::sleep(PORT_POLL),
        }
    };
    let options = ["--statedir", "/run/qemu-guest-agent", "--allow-rpcs", QEMU_COMMANDS, "--path"];
    Err(Command::new(GuestAgent::Qemu.program()).args(options).arg(port).exec())
}

/// No rule of udev links the port by its name.
fn qemu_port() -> Option<PathBuf> {
    let is_of_agent = |port: &fs::DirEntry| {
        fs::read_to_string(port.path().join("name")).is_ok_and(|name| name.trim() == "org.qemu.guest_agent.0")
    };
    let port = fs::read_dir("/sys/class/virtio-ports").ok()?.flatten().find(is_of_agent)?;
    Some(Path::new("/dev").join(port.file_name()))
}

/// Returns only errors.
pub fn vmware() -> io::Result<()> {
    if fs::read_to_string("/sys/class/dmi/id/sys_vendor").is_ok_and(|vendor| vendor.starts_with("VMware")) {
        return Err(Command::new(GuestAgent::Vmware.program()).exec());
    }
    tracing::info!("this machine does not run on VMware");
    loop {
        thread::park();
    }
}
