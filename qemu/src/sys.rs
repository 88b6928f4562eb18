//! The only unsafe code of the lab: registering descriptors with the runtime, and setup between fork and exec.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use nix::libc;
use nix::sys::ptrace;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getpid, getppid, set_parent_process_death_signal, setrlimit, setsid,
};
use rustix::thread::{CpuSet, sched_setaffinity};
use tokio::io::unix::AsyncFd;

/// Registers a descriptor with the runtime. Must be called inside one.
pub(crate) fn watch(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is open, always yields the same descriptor, and the `AsyncFd` owns it until it is dropped.
    Ok(unsafe { AsyncFd::register(fd) }?)
}

/// Opens a tap interface, or creates it. Each read and write is one Ethernet frame.
pub(crate) fn open_tap(name: &str) -> io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let device = rustix::fs::open("/dev/net/tun", flags, Mode::empty())?;
    // SAFETY: all fields are integers, for which zeros are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // The last byte stays zero.
    let room = request.ifr_name.len() - 1;
    if name.is_empty() || name.len() > room {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = libc::c_char::from_ne_bytes([from]);
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the descriptor is open, and TUNSETIFF reads and writes one `ifreq`.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(device) }
}

/// The number of the system call that a traced thread begins. None if it ends one.
pub(crate) fn system_call(thread: nix::unistd::Pid) -> Option<libc::c_long> {
    let info = ptrace::syscall_info(thread).ok().filter(|info| info.op == libc::PTRACE_SYSCALL_INFO_ENTRY)?;
    // SAFETY: `op` says that the kernel has filled in this field.
    libc::c_long::try_from(unsafe { info.u.entry.nr }).ok()
}

/// Starts a program as the leader of its own session, pinned to `cpu` if there is one.
///
/// The kernel kills the program when the calling thread ends, so call this on the supervisor's main thread.
pub(crate) fn spawn_bound_to_thread(command: &mut Command, cpu: Option<usize>) -> io::Result<Child> {
    let parent = getpid();
    let affinity = cpu.map(|cpu| {
        let mut set = CpuSet::new();
        set.set(cpu);
        set
    });
    // SAFETY: between fork and exec the closure makes plain system calls on values it owns; it takes no lock and
    // does not allocate.
    unsafe {
        command.pre_exec(move || enter_own_session(parent, affinity.as_ref()));
    }
    command.spawn()
}

fn enter_own_session(parent: Pid, affinity: Option<&CpuSet>) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // The parent may have died before the signal was set.
    if getppid() != Some(parent) {
        return Err(Errno::SRCH.into());
    }
    setsid()?;
    // A write beyond the file size limit, which injects disk errors, must fail and not kill the machine.
    // SAFETY: no handler is installed.
    unsafe { nix::sys::signal::signal(nix::sys::signal::SIGXFSZ, nix::sys::signal::SigHandler::SigIgn) }?;
    // A User-mode Linux guest that panics aborts, and a core dump would hold all of its memory.
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    if let Some(set) = affinity {
        sched_setaffinity(None, set)?;
    }
    Ok(())
}
