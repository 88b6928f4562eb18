//! The interface to a boot loader that runs on the host, for machines without firmware.

use std::path::{Path, PathBuf};

/// What the boot loader has selected on a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selected {
    /// The name of the boot entry, for the console.
    pub entry: String,
    pub initramfs: PathBuf,
    pub cmdline: String,
}

/// Called at each start of a machine, with its first disk and an empty directory for files. Returns an error message.
pub type BootLoader = fn(disk: &Path, directory: &Path) -> Result<Selected, Box<dyn std::error::Error>>;
