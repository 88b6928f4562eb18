//! Device mapper: devices with one target. Structures from `linux/dm-ioctl.h`, version 4.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

const DM_IOCTL: u64 = 0xfd;
const DEV_CREATE: u64 = 3;
const DEV_REMOVE: u64 = 4;
const DEV_SUSPEND: u64 = 6;
const TABLE_LOAD: u64 = 9;
const TABLE_STATUS: u64 = 12;
/// `DM_READONLY_FLAG`
const READ_ONLY: u32 = 1;
const STATUS_TABLE: u32 = 1 << 4;
const SKIP_LOCKFS: u32 = 1 << 10;
/// The kernel clears its copy of the request, which may have a key.
const SECURE_DATA: u32 = 1 << 15;
/// Bytes of `struct dm_ioctl`.
const HEADER: usize = 312;
/// Bytes of `struct dm_target_spec`.
const TARGET: usize = 40;
/// A verity table has 400 bytes.
const PARAMETERS: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The `N` of `/dev/dm-N`.
    pub minor: u32,
    sectors: u64,
    /// The status or the parameters of its target, if the request asked for them.
    text: String,
}

#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// For example `verity`.
    pub kind: &'a str,
    /// Length in sectors of 512 bytes.
    pub sectors: u64,
    pub parameters: &'a str,
}

/// Creates the read-only device `name` and activates it.
pub fn create_read_only(name: &str, target: Target<'_>) -> io::Result<Device> {
    create_with(name, READ_ONLY, target)
}

/// Returns the path of the new device.
pub fn create(name: &str, target: Target<'_>) -> io::Result<PathBuf> {
    Ok(format!("/dev/dm-{}", create_with(name, SECURE_DATA, target)?.minor).into())
}

/// The device may be missing.
pub fn remove(name: &str) -> io::Result<()> {
    match call(DEV_REMOVE, name, 0, None) {
        Err(error) if error.raw_os_error() == Some(libc::ENXIO) => Ok(()),
        outcome => outcome.map(drop),
    }
}

pub fn status(name: &str) -> io::Result<String> {
    Ok(call(TABLE_STATUS, name, 0, None)?.text)
}

/// Changes the parameters of a read-only device while it is in use.
pub fn change_read_only(name: &str, kind: &str, change: impl FnOnce(&str) -> String) -> io::Result<()> {
    let Device { sectors, text, .. } = call(TABLE_STATUS, name, STATUS_TABLE, None)?;
    load(name, READ_ONLY, Target { kind, sectors, parameters: &change(&text) })
}

fn create_with(name: &str, flags: u32, target: Target<'_>) -> io::Result<Device> {
    let created = call(DEV_CREATE, name, 0, None)?;
    // The first error is the relevant one.
    load(name, flags, target).inspect_err(|_| drop(remove(name)))?;
    Ok(created)
}

fn load(name: &str, flags: u32, target: Target<'_>) -> io::Result<()> {
    call(TABLE_LOAD, name, flags, Some(target))?;
    // Without the suspend flag this resumes the device, which activates its table.
    call(DEV_SUSPEND, name, SKIP_LOCKFS, None).map(drop)
}

fn call(number: u64, name: &str, flags: u32, target: Option<Target<'_>>) -> io::Result<Device> {
    let control = File::options().read(true).write(true).open("/dev/mapper/control")?;
    let mut buffer = [0_u8; HEADER + TARGET + PARAMETERS];
    let invalid = || io::Error::from(io::ErrorKind::InvalidInput);
    let mut put = |at: usize, bytes: &[u8]| -> io::Result<()> {
        let end = at.checked_add(bytes.len()).ok_or_else(invalid)?;
        buffer.get_mut(at..end).ok_or_else(invalid)?.copy_from_slice(bytes);
        Ok(())
    };
    put(0, &4_u32.to_ne_bytes())?;
    put(12, &u32::try_from(HEADER + TARGET + PARAMETERS).map_err(|_| invalid())?.to_ne_bytes())?;
    put(16, &u32::try_from(HEADER).map_err(|_| invalid())?.to_ne_bytes())?;
    put(20, &u32::from(target.is_some()).to_ne_bytes())?;
    put(28, &flags.to_ne_bytes())?;
    if name.len() > 127 {
        return Err(invalid());
    }
    put(48, name.as_bytes())?;
    if let Some(target) = target {
        if target.kind.len() > 15 || target.parameters.len() >= PARAMETERS {
            return Err(invalid());
        }
        put(HEADER + 8, &target.sectors.to_ne_bytes())?;
        put(HEADER + 24, target.kind.as_bytes())?;
        put(HEADER + TARGET, target.parameters.as_bytes())?;
    }
    // _IOWR(0xfd, number, struct dm_ioctl)
    let request = (3_u64 << 30) | ((HEADER as u64) << 16) | (DM_IOCTL << 8) | number;
    // SAFETY: the kernel reads and writes at most `data_size` bytes from the pointer, and
    // `data_size` is this buffer's length; the descriptor is open for the call's duration.
    let result = unsafe { libc::ioctl(control.as_raw_fd(), request, buffer.as_mut_ptr()) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    let mut dev = [0_u8; 8];
    dev.copy_from_slice(buffer.get(40..48).ok_or_else(invalid)?);
    // The kernel's encoding of a device number: the minor's low byte, the major, the rest of the minor.
    let dev = u64::from_ne_bytes(dev);
    let minor = (dev & 0xff) | ((dev >> 12) & 0xfff00);
    let sectors = buffer.get(HEADER + 8..).and_then(<[u8]>::first_chunk).ok_or_else(invalid)?;
    let text =
        buffer.iter().skip(HEADER + TARGET).take_while(|byte| **byte != 0).copied().map(char::from).collect();
    Ok(Device {
        minor: u32::try_from(minor).map_err(|_| invalid())?,
        sectors: u64::from_ne_bytes(*sectors),
        text,
    })
}
