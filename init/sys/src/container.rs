//! A root directory, mounts and a terminal for one thread and the processes that it starts.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use nix::pty::{Winsize, openpty};
use nix::sched::{CloneFlags, unshare};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::mount::MountPropagationFlags;

/// Gives this thread a mount namespace. Later mounts do not reach the host.
pub fn unshare_mounts() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    Ok(rustix::mount::mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
}

/// Changes the root directory of this thread only.
pub fn change_root(root: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_FS)?;
    std::os::unix::fs::chroot(root)?;
    std::env::set_current_dir("/")
}

/// Bind mount, with all mounts below `source`.
pub fn bind_all(source: &Path, target: &Path) -> io::Result<()> {
    Ok(rustix::mount::mount_bind_recursive(source, target)?)
}

/// Makes a new pseudo-terminal the controlling terminal and the standard streams of `command`. Returns its other end.
pub fn attach_terminal(command: &mut Command, rows: u16, columns: u16) -> io::Result<File> {
    let pair = openpty(&Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }, None)?;
    fcntl_setfd(&pair.master, FdFlags::CLOEXEC)?;
    fcntl_setfd(&pair.slave, FdFlags::CLOEXEC)?;
    command.stdin(pair.slave.try_clone()?).stdout(pair.slave.try_clone()?).stderr(pair.slave);
    let take_terminal = || {
        rustix::process::setsid()?;
        Ok(rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?)
    };
    // SAFETY: the closure makes two system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(take_terminal) };
    Ok(pair.master.into())
}

/// Sends SIGKILL. The process may have ended already.
pub fn kill(pid: u32) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw) {
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
    }
}
