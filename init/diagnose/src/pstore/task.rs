use std::fs;

use node_common::files;
use node_common::notify::Notifier;

use super::parts;

const PSTORE: &str = "/sys/fs/pstore";
/// Per file.
const PART_MAX: u64 = 256 * 1024;

pub fn run() {
    let mut notifier = Notifier::from_environment();
    let lines = read_messages();
    for line in &lines {
        tracing::warn!("previous boot: {line}");
    }
    if !lines.is_empty() {
        notifier
            .status(&format!("the previous boot crashed: `slipway logs pstore` shows {} lines", lines.len()));
    }
}

fn read_messages() -> Vec<String> {
    let mut parts = Vec::new();
    // The directory exists only if the kernel supports pstore.
    for entry in fs::read_dir(PSTORE).into_iter().flatten().flatten() {
        match files::read(&entry.path(), PART_MAX) {
            Ok(bytes) => {
                let name = entry.file_name().to_string_lossy().into_owned();
                parts.push((name, String::from_utf8_lossy(&bytes).into_owned()));
                if let Err(error) = fs::remove_file(entry.path()) {
                    tracing::warn!(%error, path = %entry.path().display(), "deleting a pstore file");
                }
            }
            Err(error) => tracing::warn!(%error, "reading a pstore file"),
        }
    }
    parts::lines(parts)
}
