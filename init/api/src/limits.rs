//! Limits of the node API. The server enforces them.

use std::time::Duration;

/// Each connection needs about 40 KiB.
pub const CONNECTIONS_MAX: usize = 128;
/// Per certificate name.
pub const CONNECTIONS_PER_CLIENT_MAX: usize = 32;
/// TLS handshakes in progress. A further connection closes the oldest one.
pub const HANDSHAKES_MAX: usize = 64;
/// Open streams of logs and events.
pub const LOG_STREAMS_MAX: usize = 32;
/// Per certificate name. A dashboard needs two per machine.
pub const LOG_STREAMS_PER_CLIENT_MAX: usize = 8;
pub const HEADER_BYTES_MAX: usize = 16 * 1024;
/// Path and query together.
pub const PATH_BYTES_MAX: usize = 4 * 1024;
/// Of a request.
pub const BODY_BYTES_MAX: usize = 16 * 1024;
/// Of a reply that is not a stream.
pub const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Of a line in a stream.
pub const LINE_BYTES_MAX: usize = 1024 * 1024;
pub const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);
/// Of a signed machine config: enough for the inventory of a few hundred machines, and compressed Kubernetes objects.
pub const CONFIG_BYTES_MAX: usize = 1024 * 1024;
/// For the whole request body.
pub const BODY_WITHIN: Duration = Duration::from_secs(10);
/// For the start of a reply.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// For loading the next kernel before a reboot.
pub const KEXEC_WITHIN: Duration = Duration::from_secs(60);
/// For requests that work on all data of etcd.
pub const ETCD_ANSWER_WITHIN: Duration = Duration::from_secs(600);
/// For a slow disk with many partitions.
pub const WIPE_ANSWER_WITHIN: Duration = Duration::from_secs(600);
/// For sending, writing and checking a system.
pub const UPGRADE_ANSWER_WITHIN: Duration = Duration::from_secs(3600);
/// Closes connections when the client is idle or stops reading. Prometheus scrapes every 15 to 60 s.
pub const STALLED_WITHIN: Duration = Duration::from_secs(75);
/// Interval of empty lines on an idle stream.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(20);
/// Forces clients to authenticate again.
pub const CONNECTION_AGE_MAX: Duration = Duration::from_secs(12 * 3600);

/// A machine returns to its old network settings if the new ones are not confirmed in this time.
pub const CONFIRM_WITHIN: Duration = Duration::from_secs(60);
/// A machine rolls a config back if it is not healthy in this time.
pub const HEALTHY_WITHIN: Duration = Duration::from_secs(180);

/// Checks in a request. They run at the same time.
pub const CHECKS_MAX: usize = 32;
/// For the slowest check, after a slow name server.
pub const PROBE_ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// Of a file that a client reads.
pub const READ_BYTES_MAX: u64 = 4 << 20;
/// Of a directory that a client lists.
pub const READ_ENTRIES_MAX: usize = 20_000;
pub const CAPTURE_SECONDS_MAX: u32 = 3600;
pub const CAPTURE_BYTES_MAX: u64 = 1 << 30;
/// Of a debug container's unpacked image, which is in memory.
pub const DEBUG_BYTES_MAX: u64 = 2 << 30;
pub const DEBUG_WITHIN: Duration = Duration::from_secs(4 * 3600);
