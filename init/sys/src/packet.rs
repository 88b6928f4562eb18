//! Packet sockets: whole Ethernet frames, for captures and for an interface that has no address yet.
#![allow(unsafe_code)]

use std::io;
use std::mem::size_of_val;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, socket_with, sockopt};

const ETHERTYPE_IPV4: u16 = 0x0800;
const ALL_ETHERTYPES: u16 = 3;
/// The kernel lowers it to `net.core.rmem_max`.
const CAPTURE_BUFFER: usize = 4 << 20;

/// Opens a non-blocking socket that receives the UDP datagrams to `port` on an interface, to any address.
pub fn open(interface: u32, port: u16) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    // Without a protocol, the socket receives no packet before it has its filter.
    let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?;
    attach_filter(&socket, port)?;
    bind(&socket, interface, ETHERTYPE_IPV4)?;
    Ok(socket)
}

/// Receives all frames of an interface, in both directions.
#[derive(Debug)]
pub struct Capture(OwnedFd);

impl Capture {
    pub fn open(interface: u32, timeout: Duration) -> io::Result<Self> {
        let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(timeout))?;
        sockopt::set_socket_recv_buffer_size(&socket, CAPTURE_BUFFER)?;
        bind(&socket, interface, ALL_ETHERTYPES)?;
        Ok(Self(socket))
    }

    /// Returns the length of the next frame, which may exceed `buffer`, and whether the interface has sent it. None after
    /// the timeout.
    pub fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<(usize, bool)>> {
        match rustix::net::recvfrom(&self.0, buffer, RecvFlags::TRUNC) {
            Ok((_, length, from)) => {
                let kind = from.map(|from| {
                    // SAFETY: a packet socket returns a `sockaddr_ll`, and the storage is large enough and aligned.
                    unsafe { (*from.as_ptr().cast::<libc::sockaddr_ll>()).sll_pkttype }
                });
                Ok(Some((length, kind == Some(libc::PACKET_OUTGOING))))
            }
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Frames that the kernel has dropped since the last call, because the buffer was full.
    pub fn dropped(&self) -> io::Result<u32> {
        let mut counts = libc::tpacket_stats { tp_packets: 0, tp_drops: 0 };
        let mut size = length(&counts);
        // SAFETY: the pointer and size describe `counts`, which the kernel writes during the call.
        let result = unsafe {
            libc::getsockopt(
                self.0.as_raw_fd(),
                libc::SOL_PACKET,
                libc::PACKET_STATISTICS,
                (&raw mut counts).cast(),
                &raw mut size,
            )
        };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(counts.tp_drops) }
    }
}

fn attach_filter(socket: &OwnedFd, port: u16) -> io::Result<()> {
    let step = |code: u32, jt: u8, jf: u8, k: u32| libc::sock_filter {
        code: u16::try_from(code).unwrap_or(0),
        jt,
        jf,
        k,
    };
    // The interface delivers only IPv4. Numbers behind a comparison are steps to skip if it is true, and if it is not.
    let mut steps = [
        // UDP?
        step(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 0, 0, 23),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 6, 17),
        // A later fragment has no ports.
        step(libc::BPF_LD | libc::BPF_H | libc::BPF_ABS, 0, 0, 20),
        step(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 4, 0, 0x1fff),
        // The port is behind the IP header, whose length varies.
        step(libc::BPF_LDX | libc::BPF_B | libc::BPF_MSH, 0, 0, 14),
        step(libc::BPF_LD | libc::BPF_H | libc::BPF_IND, 0, 0, 16),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, port.into()),
        step(libc::BPF_RET | libc::BPF_K, 0, 0, u32::MAX),
        step(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ];
    let program =
        libc::sock_fprog { len: u16::try_from(steps.len()).unwrap_or(0), filter: steps.as_mut_ptr() };
    // SAFETY: the kernel copies the program, whose pointer and length describe `steps`, during the call.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_ATTACH_FILTER,
            (&raw const program).cast(),
            length(&program),
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn bind(socket: &OwnedFd, interface: u32, ethertype: u16) -> io::Result<()> {
    let address = libc::sockaddr_ll {
        sll_family: u16::try_from(libc::AF_PACKET).unwrap_or(0),
        sll_protocol: ethertype.to_be(),
        sll_ifindex: i32::try_from(interface).map_err(|_| io::ErrorKind::InvalidInput)?,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the pointer and length describe `address`, which the kernel copies during the call.
    let result = unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length(&address)) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn length<T>(value: &T) -> libc::socklen_t {
    libc::socklen_t::try_from(size_of_val(value)).unwrap_or(0)
}
