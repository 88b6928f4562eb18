//! Starts another kernel without the firmware.
#![allow(unsafe_code)]

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use rustix::fs::{IFlags, MemfdFlags, ioctl_setflags, memfd_create};
use rustix::system::{RebootCommand, reboot};

/// A file of these parts.
pub fn in_memory(parts: &[&[u8]]) -> io::Result<File> {
    let mut file = File::from(memfd_create("kexec", MemfdFlags::CLOEXEC)?);
    parts.iter().try_for_each(|part| file.write_all(part))?;
    // The kernel refuses files that are open for writing.
    File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// With Secure Boot, the running kernel checks the signature of `kernel`.
pub fn load(kernel: &File, initramfs: &File, command_line: &str) -> io::Result<()> {
    call([kernel.as_raw_fd(), initramfs.as_raw_fd()], command_line, 0)
}

pub fn unload() -> io::Result<()> {
    call([-1, -1], "", libc::KEXEC_FILE_UNLOAD)
}

fn call([kernel, initramfs]: [i32; 2], command_line: &str, flags: i32) -> io::Result<()> {
    let text = CString::new(command_line)?;
    let (length, flags) = (text.as_bytes_with_nul().len(), libc::c_long::from(flags));
    // SAFETY: the pointer and length describe `text`, which the kernel copies during the call.
    let result =
        unsafe { libc::syscall(libc::SYS_kexec_file_load, kernel, initramfs, length, text.as_ptr(), flags) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Returns only if no kernel is loaded.
pub fn start() -> io::Result<()> {
    Ok(reboot(RebootCommand::Kexec)?)
}

/// efivarfs makes variables immutable that it does not know.
pub fn make_writable(variable: &Path) -> io::Result<()> {
    match File::open(variable) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => Ok(ioctl_setflags(file?, IFlags::empty())?),
    }
}
