//! Pins machines to host CPUs: User-mode Linux loses a third of its speed when it migrates between CPUs.
//!
//! Each running machine announces its CPU and its weight in the name of an abstract socket. The labs of all users see
//! these names, and the kernel removes them when a lab is killed.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{fs, io, process, thread};

use rustix::thread::{CpuSet, sched_getaffinity};

const PREFIX: &str = "slipway-cpu";
/// After so many tries, a lab chooses without the lock. Two labs may then choose the same CPU.
const LOCK_TRIES: usize = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(2);

/// Counts as load of a CPU until it is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) cpu: usize,
    _socket: UnixDatagram,
}

/// Reserves the CPU with the least load among those that this process may use.
pub(super) fn reserve(weight: u32) -> io::Result<Reservation> {
    let allowed = sched_getaffinity(None)?;
    reserve_among(PREFIX, (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)), weight)
}

fn reserve_among(prefix: &str, cpus: impl Iterator<Item = usize>, weight: u32) -> io::Result<Reservation> {
    let _lock = (0..LOCK_TRIES).find_map(|_| bind(prefix).inspect_err(|_| thread::sleep(LOCK_PAUSE)).ok());
    let reserved = reservations(prefix, &String::from_utf8_lossy(&fs::read("/proc/net/unix")?));
    let load = |cpu: &usize| reserved.iter().filter(|it| it.0 == *cpu).map(|it| u64::from(it.1)).sum::<u64>();
    let cpu = cpus.min_by_key(load).ok_or(io::ErrorKind::NotFound)?;
    let name = format!("{prefix}/{cpu}/{weight}/{}-{:x}", process::id(), fastrand::u64(..));
    Ok(Reservation { cpu, _socket: bind(&name)? })
}

fn bind(name: &str) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

/// The CPU and the weight of each reservation in `/proc/net/unix`.
fn reservations(prefix: &str, sockets: &str) -> Vec<(usize, u32)> {
    let start = format!(" @{prefix}/");
    let parse = |line: &str| {
        let mut fields = line.split_once(&start)?.1.split('/');
        fields.next()?.parse().ok().zip(fields.next()?.parse().ok())
    };
    sockets.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name of its own keeps the real labs of this host out of a test.
    fn lab<const N: usize>(test: &str, cpus: &[usize], weights: [u32; N]) -> [Reservation; N] {
        let prefix = format!("slipway-test-{}-{test}", process::id());
        weights.map(|weight| reserve_among(&prefix, cpus.iter().copied(), weight).unwrap())
    }

    #[test]
    fn the_control_plane_has_a_cpu_to_itself_where_there_are_two() {
        assert_eq!(lab("two", &[0, 1], [16, 7, 6, 2]).map(|it| it.cpu), [0, 1, 1, 1]);
    }

    #[test]
    fn labs_share_no_cpu_while_there_are_enough() {
        let labs = [(); 2].map(|()| lab("enough", &[4, 5, 6, 7], [16, 6]));
        assert_eq!(labs.map(|lab| lab.map(|it| it.cpu)), [[4, 5], [6, 7]]);
    }
}
