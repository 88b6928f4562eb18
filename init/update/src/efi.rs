//! The firmware's variables.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use node_sys::mount::{self, Options};

/// Exists on machines that UEFI has started.
const DIRECTORY: &str = "/sys/firmware/efi/efivars";
/// The vendor of all variables in the UEFI specification.
pub(crate) const GLOBAL: &str = "8be4df61-93ca-11d2-aa0d-00e098032b8c";
/// Non-volatile, for boot services and at runtime. efivarfs has the attributes before the value.
const ATTRIBUTES: [u8; 4] = 7_u32.to_le_bytes();

/// Mounts the variables for `work`. None on a machine with a BIOS.
pub(crate) fn with_variables<T>(work: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<Option<T>> {
    let directory = Path::new(DIRECTORY);
    if !directory.exists() {
        return Ok(None);
    }
    mount::mount("efivarfs", directory, "efivarfs", Options::DATA, "")?;
    let outcome = work(directory);
    let _ = mount::unmount(directory);
    outcome.map(Some)
}

pub(crate) fn path(directory: &Path, name: &str, vendor: &str) -> PathBuf {
    directory.join(format!("{name}-{vendor}"))
}

/// Empty if the variable does not exist.
pub(crate) fn get(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Ok(mut value) => Ok(value.split_off(ATTRIBUTES.len().min(value.len()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

pub(crate) fn set(path: &Path, value: &[u8]) -> io::Result<()> {
    // The kernel passes each write to the firmware, so it must be the whole value.
    File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?
        .write_all(&[&ATTRIBUTES, value].concat())
}
