//! Free memory, for work that must be refused before the kernel has to kill a process.

use std::{fs, io};

/// `MemAvailable` of /proc/meminfo in bytes.
pub fn available() -> io::Result<u64> {
    parse(&fs::read_to_string("/proc/meminfo")?)
        .ok_or_else(|| io::Error::other("/proc/meminfo has no MemAvailable"))
}

fn parse(meminfo: &str) -> Option<u64> {
    let value = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    value.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_memory_is_read_from_meminfo() {
        let text = "MemTotal:        2014052 kB\nMemFree:          110248 kB\nMemAvailable:    1500000 kB\n";
        assert_eq!(parse(text), Some(1_500_000 * 1024));
        assert_eq!(parse("MemTotal: 1 kB\n"), None);
    }
}
