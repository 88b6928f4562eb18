//! The installation medium: a CD or USB stick with an ISO 9660 file system, or files in the initramfs (network boot).
//!
//! The machine runs from a copy in memory, so the medium can be removed.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use image_format::Digest;
use image_format::medium::{DIRECTORY, FILES, SLOT};
use image_format::slot::{self, NotTheSlot};
use node_common::console::{Console, Subject};
use node_common::monotonic::Monotonic;
use node_common::{memory, paths};
use node_sys::mount::{self, Options};

/// Where the ISO 9660 file system is mounted while its files are copied.
const ISO: &str = "/iso";
/// Offset and value of the ISO 9660 signature.
const SIGNATURE_AT: u64 = 0x8001;
const SIGNATURE: &[u8; 5] = b"CD001";
/// Free memory that the machine needs to start.
const RESERVE: u64 = 256 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum MediumError {
    #[error("no ISO 9660 file system")]
    NotIso,
    #[error("{doing}: {source}")]
    Step { doing: String, source: io::Error },
    #[error(transparent)]
    NotTheSlot(#[from] NotTheSlot),
    #[error("copying the medium to memory takes {} MiB, and {} MiB are free: add memory", needed >> 20, free >> 20)]
    Memory { needed: u64, free: u64 },
}

fn step(doing: impl Into<String>) -> impl FnOnce(io::Error) -> MediumError {
    let doing = doing.into();
    move |source| MediumError::Step { doing, source }
}

/// The slot in memory, if the initramfs brought one or [`copy`] has made one.
pub(super) fn slot() -> Option<PathBuf> {
    let path = Path::new(paths::MEDIUM).join(SLOT);
    path.exists().then_some(path)
}

/// Copies the medium in `device` to memory, if it has the slot with this root hash.
pub(super) fn copy(device: &Path, root: &Digest) -> Result<(), MediumError> {
    if !is_iso(device).map_err(step("reading"))? {
        return Err(MediumError::NotIso);
    }
    fs::create_dir_all(ISO).map_err(step(format!("making {ISO}")))?;
    let read_only = Options { read_only: true, ..Options::DATA };
    mount::mount(&device.to_string_lossy(), Path::new(ISO), "iso9660", read_only, "")
        .map_err(step("mounting iso9660"))?;
    let outcome = copy_files(device, root);
    mount::detach(Path::new(ISO)).map_err(step(format!("unmounting {ISO}")))?;
    outcome
}

fn is_iso(device: &Path) -> io::Result<bool> {
    let mut found = [0; SIGNATURE.len()];
    let mut file = File::open(device)?;
    file.seek(SeekFrom::Start(SIGNATURE_AT))?;
    match file.read_exact(&mut found) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        outcome => outcome.map(|()| found == *SIGNATURE),
    }
}

fn copy_files(device: &Path, root: &Digest) -> Result<(), MediumError> {
    let source = Path::new(ISO).join(DIRECTORY);
    let mut needed: u64 = 0;
    for name in FILES {
        let found =
            fs::metadata(source.join(name)).map_err(step(format!("looking for {DIRECTORY}/{name}")))?;
        needed = needed.saturating_add(found.len());
    }
    slot::examine(&mut File::open(source.join(SLOT)).map_err(step(format!("opening {SLOT}")))?, root)?;
    let free = memory::available().map_err(step("reading /proc/meminfo"))?;
    if needed.saturating_add(RESERVE) > free {
        return Err(MediumError::Memory { needed, free });
    }
    let mut console = Console::open(Path::new("/dev/console"));
    let text = format!("copying {} MiB from {} to memory", needed >> 20, device.display());
    console.say(Monotonic::now(), Subject::Stage1, &text);
    let target = Path::new(paths::MEDIUM);
    fs::create_dir_all(target).map_err(step(format!("making {}", paths::MEDIUM)))?;
    // File systems in memory have half of the memory by default.
    mount::mount(
        "medium",
        target,
        "tmpfs",
        Options::DATA,
        &format!("mode=0755,size={}", needed.saturating_add(1 << 20)),
    )
    .map_err(step("mounting tmpfs"))?;
    for name in FILES {
        let copied = fs::copy(source.join(name), target.join(name));
        if let Err(error) = copied {
            // Half a copy must not be taken for the medium.
            let _ = mount::detach(target);
            return Err(step(format!("copying {name}"))(error));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_iso_9660_file_system_is_recognised() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("disk");
        let mut bytes = vec![0; 0x9000];
        fs::write(&path, &bytes).unwrap();
        assert!(!is_iso(&path).unwrap());
        bytes[0x8001..0x8006].copy_from_slice(b"CD001");
        fs::write(&path, &bytes).unwrap();
        assert!(is_iso(&path).unwrap());
        fs::write(&path, b"short").unwrap();
        assert!(!is_iso(&path).unwrap());
    }
}
