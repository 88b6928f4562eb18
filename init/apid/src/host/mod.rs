//! Reads the state of the machine from /proc and /sys. `observe` reads, the other modules parse.

pub mod certificates;
pub mod disk_health;
pub mod disks;
pub mod memory;
pub mod mounts;
pub mod netlink;
pub mod network;
pub mod observe;
pub mod processes;
pub mod usage;

/// The number after `key` at the start of a line.
fn number_of(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let rest = line.strip_prefix(key)?;
        rest.trim_start_matches([':', ' ', '\t']).split_whitespace().next()?.parse().ok()
    })
}
