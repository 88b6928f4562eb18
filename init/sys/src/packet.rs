//! Packet sockets: whole Ethernet frames, for captures and for an interface that has no address yet.
#![allow(unsafe_code)]

use std::io;
use std::mem::size_of_val;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with, sockopt};

const ETHERTYPE_IPV4: u16 = 0x0800;
const ALL_ETHERTYPES: u16 = 3;
/// A VLAN tag follows the two MAC addresses.
const TAG_OFFSET: usize = 12;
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
        report_tags(&socket)?;
        bind(&socket, interface, ALL_ETHERTYPES)?;
        Ok(Self(socket))
    }

    /// Returns the length of the next frame, which may exceed `buffer`, and whether the interface has sent it. None after
    /// the timeout.
    pub fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<(usize, bool)>> {
        // SAFETY: these C structs have only integers and pointers, for which zero is valid.
        let (mut message, mut from, mut control): (libc::msghdr, libc::sockaddr_ll, Control) =
            unsafe { std::mem::zeroed() };
        let mut data = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
        (message.msg_name, message.msg_namelen) = ((&raw mut from).cast(), length(&from));
        (message.msg_iov, message.msg_iovlen) = (&raw mut data, 1);
        (message.msg_control, message.msg_controllen) = ((&raw mut control).cast(), length(&control) as _);
        // SAFETY: the pointers and lengths in `message` describe `from`, `buffer` and `control`, which outlive the call.
        let received = unsafe { libc::recvmsg(self.0.as_raw_fd(), &raw mut message, libc::MSG_TRUNC) };
        let Ok(mut size) = usize::try_from(received) else {
            let error = io::Error::last_os_error();
            return match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(None),
                _ => Err(error),
            };
        };
        if let Some(tag) = control.tag() {
            size += tag.len();
            let end = size.min(buffer.len());
            if let Some(rest) = buffer.get_mut(TAG_OFFSET..end).filter(|rest| rest.len() >= tag.len()) {
                rest.rotate_right(tag.len());
                rest[..tag.len()].copy_from_slice(&tag);
            }
        }
        Ok(Some((size, from.sll_pkttype == libc::PACKET_OUTGOING)))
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

/// The only control message that a capture asks for.
#[repr(C)]
struct Control {
    header: libc::cmsghdr,
    data: libc::tpacket_auxdata,
}

impl Control {
    /// The VLAN tag as it is on the wire.
    fn tag(&self) -> Option<[u8; 4]> {
        let libc::tpacket_auxdata { tp_status, tp_vlan_tpid, tp_vlan_tci, .. } = self.data;
        let has_tag =
            self.header.cmsg_type == libc::PACKET_AUXDATA && tp_status & libc::TP_STATUS_VLAN_VALID != 0;
        has_tag.then(|| ((u32::from(tp_vlan_tpid) << 16) | u32::from(tp_vlan_tci)).to_be_bytes())
    }
}

/// The kernel takes the outer VLAN tag out of a frame, and reports it only in a control message.
fn report_tags(socket: &OwnedFd) -> io::Result<()> {
    let on: libc::c_int = 1;
    // SAFETY: the pointer and length describe `on`, which the kernel copies during the call.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_PACKET,
            libc::PACKET_AUXDATA,
            (&raw const on).cast(),
            length(&on),
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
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

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::Command;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    const LOOPBACK: u32 = 1;

    #[test]
    fn captured_frames_keep_their_vlan_tags() {
        // The thread gets a network namespace of its own.
        let test = std::thread::spawn(|| {
            let up = || Command::new("ip").args(["link", "set", "lo", "up"]).status();
            if unshare(CloneFlags::CLONE_NEWNET).is_err() || up().is_err() {
                return writeln!(io::stdout(), "\nSKIPPED: only root can capture, and the test needs ip")
                    .unwrap();
            }
            let capture = Capture::open(LOOPBACK, Duration::from_secs(10)).unwrap();
            for tags in [&[][..], &[0x81, 0, 0x20, 7], &[0x81, 0, 0, 0], &[0x88, 0xa8, 0, 5, 0x81, 0, 0, 7]] {
                let frame = [&[2; TAG_OFFSET][..], tags, &[0x88, 0xb5], &[9; 50]].concat();
                rustix::io::write(&capture.0, &frame).unwrap();
                let mut buffer = [0; 100];
                let (size, is_sent) = capture.receive(&mut buffer).unwrap().unwrap();
                assert_eq!((&buffer[..size], is_sent), (&frame[..], false));
            }
        });
        test.join().unwrap();
    }
}
