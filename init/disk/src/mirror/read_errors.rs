//! Counts the read errors of each disk in the kernel's log.
//!
//! md names no disk if a scrub meets a bad sector, and drops the wrong one if a rebuild does.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;

use node_sys::event;

/// The longest message: a read with less room fails.
const MESSAGE_MAX: usize = 8192;
/// A flood of messages must not stop the agent.
const MESSAGES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct ReadErrors {
    log: Option<File>,
    counts: BTreeMap<String, u64>,
}

impl ReadErrors {
    /// Reads the new messages, and counts those about `disks`.
    pub(super) fn update(&mut self, disks: &[String]) {
        let open = || File::options().read(true).custom_flags(event::OPEN_CONSOLE).open("/dev/kmsg").ok();
        self.log = self.log.take().or_else(open);
        let (Some(log), mut message) = (&mut self.log, [0; MESSAGE_MAX]) else { return };
        for _ in 0..MESSAGES_MAX {
            let length = match log.read(&mut message) {
                // The kernel has overwritten messages.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => continue,
                Err(_) | Ok(0) => return,
                Ok(length) => length,
            };
            let text = String::from_utf8_lossy(&message[..length]);
            if let Some(disk) = disks.iter().find(|disk| Some(disk.as_str()) == unreadable_disk(&text)) {
                *self.counts.entry(disk.clone()).or_default() += 1;
            }
        }
    }

    pub(super) fn of(&self, disk: &str) -> u64 {
        self.counts.get(disk).copied().unwrap_or_default()
    }
}

/// Parses the message of the kernel's `blk_print_req_error`.
fn unreadable_disk(message: &str) -> Option<&str> {
    let (disk, rest) = message.split_once(" error, dev ")?.1.split_once(", sector ")?;
    rest.contains(":(READ)").then_some(disk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_reads_name_a_disk() {
        let message = |kind| {
            format!("3,9,5,-;critical medium error, dev sdb, sector 8 op 0x0:({kind}) flags 0x0 phys_seg 1")
        };
        assert_eq!(unreadable_disk(&message("READ")), Some("sdb"));
        assert_eq!(unreadable_disk(&message("DISCARD")), None);
    }
}
