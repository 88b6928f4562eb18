//! The memory that this process and its children can get.

use std::fs;
use std::path::Path;

/// Bytes that are available without swapping.
#[must_use]
pub fn available() -> Option<u64> {
    below(Path::new("/"), &["MemAvailable:"])
}

/// Bytes that are available with swapping.
pub(super) fn usable() -> Option<u64> {
    below(Path::new("/"), &["MemAvailable:", "SwapFree:"])
}

/// Adds `fields` of meminfo. That file shows the whole computer also in a container, whose limit is in its cgroups.
fn below(root: &Path, fields: &[&str]) -> Option<u64> {
    let meminfo = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let kib = |field: &&str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(field))?;
        line.trim().trim_end_matches("kB").trim().parse::<u64>().ok()
    };
    let free = fields.iter().map(kib).sum::<Option<u64>>()?.saturating_mul(1024);
    let cgroups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let own = Path::new(cgroups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default());
    let limit = |cgroup: &Path| {
        fs::read_to_string(root.join("sys/fs/cgroup").join(cgroup).join("memory.max"))
            .ok()?
            .trim()
            .parse()
            .ok()
    };
    Some(own.ancestors().filter_map(limit).fold(free, u64::min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_cgroup_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
        };
        write("proc/meminfo", "MemAvailable:   8 kB\nSwapFree:  2 kB\n");
        write("proc/self/cgroup", "0::/a/b\n");
        write("sys/fs/cgroup/a/b/memory.max", "max\n");
        assert_eq!(below(root.path(), &["MemAvailable:", "SwapFree:"]), Some(10 << 10));
        write("sys/fs/cgroup/a/memory.max", "4096\n");
        assert_eq!(below(root.path(), &["MemAvailable:"]), Some(4096));
        assert!(available().is_some_and(|bytes| bytes > 0));
    }
}
