//! Creates and checks file systems with Debian's e2fsprogs.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};

use node_sys::block;

use super::content::{self, HEAD};
use super::volume::Volume;
use super::{StorageError, device};

pub(super) fn check(partition: &Path) -> Result<(), StorageError> {
    // Exit status 1: errors were found and corrected.
    run("/usr/sbin/e2fsck", &["-p"], partition, 1)
}

/// The beginning of a partition: up to the superblock of ext4, or else enough to tell whether it is blank.
pub(super) fn head(partition: &Path) -> Result<Vec<u8>, StorageError> {
    let read = |length| {
        let mut head = Vec::new();
        File::open(partition)
            .and_then(|file| file.take(length).read_to_end(&mut head))
            .map_err(device("reading", partition))?;
        Ok(head)
    };
    read(2048).and_then(|head| if content::ext(&head).is_some() { Ok(head) } else { read(HEAD) })
}

pub(super) fn create(partition: &Path, volume: &Volume) -> Result<(), StorageError> {
    tracing::info!(partition = %partition.display(), label = volume.label, "creating a file system");
    let kind = if volume.grows { "default" } else { "small" };
    let mut options = vec!["-q", "-F", "-t", "ext4", "-m", "0", "-L", volume.label, "-T", kind];
    // Discarding is slow on sparse files; the kernel zeroes the tables later.
    let mut extended = "lazy_itable_init=1,lazy_journal_init=1,nodiscard".to_owned();
    if volume.has_quotas {
        options.extend(["-O", "quota,project"]);
        extended += ",quotatype=prjquota";
    }
    options.extend(["-E", &extended]);
    run("/usr/sbin/mke2fs", &options, partition, 0)?;
    sync(partition)
}

pub(super) fn size(partition: &Path) -> Result<u64, StorageError> {
    File::open(partition)
        .and_then(|file| block::size(&file))
        .map_err(device("reading the size of", partition))
}

pub(super) fn sync(partition: &Path) -> Result<(), StorageError> {
    let file = File::options().write(true).open(partition).map_err(device("opening", partition))?;
    file.sync_all().map_err(device("syncing", partition))
}

pub(super) fn run(
    program: &'static str,
    arguments: &[&str],
    partition: &Path,
    highest_status: i32,
) -> Result<(), StorageError> {
    let output = Command::new(program)
        .args(arguments)
        .arg(partition)
        .stdin(Stdio::null())
        .output()
        .map_err(device(program, partition))?;
    if output.status.code().is_some_and(|code| code <= highest_status) {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).lines().rev().take(3).collect::<Vec<_>>().join("; ");
    Err(StorageError::Tool { program, path: partition.to_owned(), status: output.status, text })
}
