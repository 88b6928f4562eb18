//! What PID 1 mounts, links and sets before the first service, in this order.

use node_sys::mount::Options;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A failure is reported.
    Required,
    /// Some kernels lack it: User-mode Linux has no pstore.
    Optional,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Mount {
    pub(super) kind: &'static str,
    pub(super) target: &'static str,
    pub(super) options: Options,
    pub(super) data: &'static str,
    pub(super) need: Need,
}

const NO_SUID_NO_EXEC: Options = Options { no_dev: false, ..Options::DATA };
const NO_SUID_NO_DEV: Options = Options { no_exec: false, ..Options::DATA };

const fn required(kind: &'static str, target: &'static str, options: Options, data: &'static str) -> Mount {
    Mount { kind, target, options, data, need: Need::Required }
}

const fn optional(kind: &'static str, target: &'static str) -> Mount {
    Mount { kind, target, options: Options::DATA, data: "", need: Need::Optional }
}

/// Outer mounts first. Stage 1 has mounted the root, read-only.
///
/// /proc and /sys keep the default access times: otherwise the kernel refuses to mount them in the user namespace of a pod.
pub(super) const MOUNTS: [Mount; 16] = [
    required("proc", "/proc", Options::DATA, ""),
    required("sysfs", "/sys", Options::DATA, ""),
    required("devtmpfs", "/dev", NO_SUID_NO_EXEC, "mode=0755"),
    required("devpts", "/dev/pts", NO_SUID_NO_EXEC, "gid=5,mode=0620,ptmxmode=0666"),
    required("tmpfs", "/dev/shm", Options::DATA, "mode=1777"),
    optional("mqueue", "/dev/mqueue"),
    optional("hugetlbfs", "/dev/hugepages"),
    // Executable: runc copies itself here, and containers have their root file systems below.
    required("tmpfs", "/run", NO_SUID_NO_DEV, "mode=0755,size=25%"),
    required("tmpfs", "/tmp", Options::DATA, "mode=1777,size=25%"),
    required("cgroup2", "/sys/fs/cgroup", Options::DATA, "nsdelegate,memory_recursiveprot"),
    optional("bpf", "/sys/fs/bpf"),
    optional("securityfs", "/sys/kernel/security"),
    // For agents that trace and profile. Only root can read them.
    optional("debugfs", "/sys/kernel/debug"),
    optional("tracefs", "/sys/kernel/tracing"),
    optional("pstore", "/sys/fs/pstore"),
    optional("fusectl", "/sys/fs/fuse/connections"),
];

/// Mount points that must be created.
pub(super) const MOUNT_POINTS: [&str; 4] = ["/dev/pts", "/dev/shm", "/dev/mqueue", "/dev/hugepages"];

/// Links that programs expect and the kernel does not create.
pub(super) const LINKS: [(&str, &str); 4] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
];

/// Directories that several services share, or that links in the image point to.
pub(super) const DIRECTORIES: [&str; 4] =
    ["/run/slipway", "/run/slipway/etc", "/run/slipway/overlays", "/run/lock"];

/// Kernel settings, by their path below /proc/sys. Set again when drivers were loaded, because modules add settings.
pub(super) const SYSCTLS: [(&str, &str, Need); 48] = [
    // The kubelet refuses to start with others (protectKernelDefaults).
    ("vm/overcommit_memory", "1", Need::Required),
    ("vm/panic_on_oom", "0", Need::Required),
    ("kernel/panic", "10", Need::Required),
    ("kernel/panic_on_oops", "1", Need::Required),
    ("kernel/keys/root_maxkeys", "1000000", Need::Required),
    ("kernel/keys/root_maxbytes", "25000000", Need::Required),
    // Pods are reached through the node.
    ("net/ipv4/ip_forward", "1", Need::Required),
    ("net/ipv6/conf/all/forwarding", "1", Need::Optional),
    ("net/bridge/bridge-nf-call-iptables", "1", Need::Optional),
    ("net/bridge/bridge-nf-call-ip6tables", "1", Need::Optional),
    // Strict filtering would drop kube-proxy's answers for Service addresses, which no interface has.
    ("net/ipv4/conf/all/rp_filter", "0", Need::Required),
    ("net/ipv4/conf/default/rp_filter", "0", Need::Required),
    // A Service without endpoints refuses connections by ICMP. With the limit per target, a resolver that tries its
    // search list gets no refusal at the seventh try, and waits for five seconds. The global limit stays.
    ("net/ipv4/icmp_ratelimit", "0", Need::Optional),
    ("net/ipv6/icmp/ratelimit", "0", Need::Optional),
    // As kube-proxy sets them: entries of idle connections end after a day instead of five.
    ("net/netfilter/nf_conntrack_tcp_timeout_established", "86400", Need::Optional),
    ("net/netfilter/nf_conntrack_tcp_timeout_close_wait", "3600", Need::Optional),
    // Every pod needs some; the defaults suit a desktop.
    ("fs/inotify/max_user_instances", "8192", Need::Required),
    ("fs/inotify/max_user_watches", "524288", Need::Required),
    ("fs/file-max", "9223372036854775807", Need::Required),
    ("kernel/pid_max", "4194304", Need::Required),
    ("kernel/threads-max", "524288", Need::Optional),
    ("vm/max_map_count", "262144", Need::Required),
    // Control planes ping all nodes. By default, the kernel remembers only 1024 neighbours.
    ("net/ipv4/neigh/default/gc_thresh2", "8192", Need::Optional),
    ("net/ipv4/neigh/default/gc_thresh3", "16384", Need::Optional),
    ("net/ipv6/neigh/default/gc_thresh2", "8192", Need::Optional),
    ("net/ipv6/neigh/default/gc_thresh3", "16384", Need::Optional),
    ("net/core/somaxconn", "32768", Need::Required),
    // Otherwise messages of a failing boot are rate-limited.
    ("kernel/printk_devkmsg", "on", Need::Optional),
    // Hardening against processes that escape from a container.
    ("kernel/kptr_restrict", "2", Need::Optional),
    ("kernel/dmesg_restrict", "1", Need::Optional),
    ("kernel/unprivileged_bpf_disabled", "1", Need::Optional),
    ("kernel/io_uring_disabled", "2", Need::Optional),
    ("kernel/sysrq", "0", Need::Optional),
    ("dev/tty/ldisc_autoload", "0", Need::Optional),
    // More random bits in addresses of processes.
    ("vm/mmap_rnd_bits", "32", Need::Optional),
    ("vm/mmap_rnd_compat_bits", "16", Need::Optional),
    // Hosts on the same network cannot change routes.
    ("net/ipv4/conf/all/accept_redirects", "0", Need::Optional),
    ("net/ipv4/conf/default/accept_redirects", "0", Need::Optional),
    ("net/ipv6/conf/all/accept_redirects", "0", Need::Optional),
    ("net/ipv6/conf/default/accept_redirects", "0", Need::Optional),
    ("net/ipv6/conf/all/accept_ra", "0", Need::Optional),
    ("net/ipv6/conf/default/accept_ra", "0", Need::Optional),
    ("net/ipv4/conf/default/accept_source_route", "0", Need::Optional),
    ("net/ipv6/conf/default/accept_source_route", "0", Need::Optional),
    ("fs/protected_hardlinks", "1", Need::Optional),
    ("fs/protected_symlinks", "1", Need::Optional),
    ("fs/protected_fifos", "2", Need::Optional),
    ("fs/protected_regular", "2", Need::Optional),
];

/// Connections that the kernel tracks, by kube-proxy's rule of 32,768 per core.
pub(super) fn conntrack_max(cores: usize) -> usize {
    cores.saturating_mul(32 * 1024).clamp(256 * 1024, 1024 * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_machines_track_more_connections() {
        assert_eq!([1, 8, 16, 128].map(conntrack_max), [262_144, 262_144, 524_288, 1_048_576]);
    }

    #[test]
    fn outer_mounts_come_first() {
        for (at, mount) in MOUNTS.iter().enumerate() {
            let inside = MOUNTS.iter().enumerate().filter(|(_, outer)| {
                outer.target != mount.target && mount.target.starts_with(&format!("{}/", outer.target))
            });
            for (outer_at, outer) in inside {
                assert!(outer_at < at, "{} before {}", outer.target, mount.target);
            }
        }
    }

    #[test]
    fn no_sysctl_is_set_twice() {
        let mut paths: Vec<&str> = SYSCTLS.iter().map(|(path, ..)| *path).collect();
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), SYSCTLS.len());
    }
}
