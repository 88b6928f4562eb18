//! Finds out when keepalived listens to its peers. It reports its start only to systemd.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use node_common::files;

/// The kernel's tables of raw sockets. They have a socket's protocol in the place of its port.
const SOCKETS: [&str; 2] = ["/proc/net/raw", "/proc/net/raw6"];
const SOCKETS_MAX: u64 = 1 << 20;
/// Protocol 112.
const VRRP: &str = ":0070";
const INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether keepalived has opened its socket in time.
pub(super) fn wait() -> bool {
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        if SOCKETS
            .iter()
            .any(|path| files::read_text(Path::new(path), SOCKETS_MAX).is_ok_and(|table| has_vrrp(&table)))
        {
            return true;
        }
        thread::sleep(INTERVAL);
    }
    false
}

fn has_vrrp(table: &str) -> bool {
    table.lines().filter_map(|line| line.split_whitespace().nth(1)).any(|local| local.ends_with(VRRP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_socket_for_vrrp_counts() {
        let others =
            "  sl  local_address rem_address   st\n   1: 00000000:0001 00000000:0070 07 00000000:00000070\n";
        assert!(!has_vrrp(others));
        assert!(has_vrrp(&format!("{others} 112: 0A004D0A:0070 00000000:0000 07 00000000:00000000\n")));
    }
}
