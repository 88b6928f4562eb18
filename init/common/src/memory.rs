//! The machine's memory in bytes, from /proc/meminfo.

use std::{fs, io};

/// For work that must be refused before the kernel has to kill a process.
pub fn available() -> io::Result<u64> {
    read("MemAvailable")
}

pub fn total() -> io::Result<u64> {
    read("MemTotal")
}

fn read(field: &str) -> io::Result<u64> {
    parse(&fs::read_to_string("/proc/meminfo")?, field)
        .ok_or_else(|| io::Error::other(format!("/proc/meminfo has no {field}")))
}

fn parse(meminfo: &str, field: &str) -> Option<u64> {
    let value = meminfo.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    value.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_from_meminfo() {
        let text = "MemTotal:        2014052 kB\nMemFree:          110248 kB\nMemAvailable:    1500000 kB\n";
        assert_eq!(parse(text, "MemAvailable"), Some(1_500_000 * 1024));
        assert_eq!(parse(text, "MemTotal"), Some(2_014_052 * 1024));
        assert_eq!(parse("MemTotal: 1 kB\n", "MemAvailable"), None);
    }
}
