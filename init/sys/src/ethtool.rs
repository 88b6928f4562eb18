//! Offloads of NICs.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::AsRawFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

/// From linux/ethtool.h.
const ETHTOOL_GTXCSUM: u32 = 0x16;
const ETHTOOL_STXCSUM: u32 = 0x17;

/// `struct ethtool_value`
#[repr(C)]
struct Value {
    command: u32,
    data: u32,
}

/// Whether the NIC computes the checksums of the packets that it sends.
pub fn has_tx_checksum(interface: &str) -> io::Result<bool> {
    Ok(call(interface, ETHTOOL_GTXCSUM)? != 0)
}

/// `ethtool -K INTERFACE tx off`. The kernel then also switches off segmentation offload, which needs the checksums.
pub fn disable_tx_checksum(interface: &str) -> io::Result<()> {
    call(interface, ETHTOOL_STXCSUM).map(drop)
}

/// Runs a command with the value 0, and returns the kernel's value.
fn call(interface: &str, command: u32) -> io::Result<u32> {
    if interface.len() >= libc::IFNAMSIZ {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    let mut value = Value { command, data: 0 };
    // SAFETY: the structure consists of numbers and a pointer, for which zeros are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, byte) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = libc::c_char::from_ne_bytes([byte]);
    }
    request.ifr_ifru.ifru_data = (&raw mut value).cast();
    // SAFETY: the descriptor is open, the name ends with NUL, and both commands read and write one `ethtool_value`, which
    // lives during the call.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(value.data) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_needs_no_checksums_and_unknown_interfaces_are_errors() {
        assert!(has_tx_checksum("lo").unwrap());
        assert!(has_tx_checksum("no-such-card").is_err());
        assert!(has_tx_checksum("a-name-that-is-too-long").is_err());
    }
}
