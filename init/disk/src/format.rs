//! Creates and checks file systems with Debian's e2fsprogs.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt as _;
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

/// Makes the file system in a file smaller.
pub(super) fn shrink(file: &Path, bytes: u64) -> Result<(), StorageError> {
    run("/usr/sbin/e2fsck", &["-f", "-p"], file, 1)?;
    let program = "/usr/sbin/resize2fs";
    // Without -f, it refuses file systems that would fit.
    finish(program, Command::new(program).arg("-f").arg(file).arg(format!("{}K", bytes >> 10)), file, 0)?;
    run("/usr/sbin/e2fsck", &["-f", "-n"], file, 0)
}

/// Fails at the first unreadable sector. `progress` gets per cent.
pub(super) fn read_all(partition: &Path, progress: &mut dyn FnMut(u64)) -> Result<(), StorageError> {
    let (size, mut block) = (size(partition)?, vec![0; 1 << 20]);
    let file = File::open(partition).map_err(device("opening", partition))?;
    for at in (0..size).step_by(block.len()) {
        progress(at.saturating_mul(100) / size);
        let length = usize::try_from(size - at).unwrap_or(usize::MAX).min(block.len());
        file.read_exact_at(&mut block[..length], at).map_err(|source| StorageError::Unreadable {
            path: partition.to_owned(),
            mib: at >> 20,
            source,
        })?;
    }
    Ok(())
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
    finish(program, Command::new(program).args(arguments).arg(partition), partition, highest_status)
}

fn finish(
    program: &'static str,
    command: &mut Command,
    partition: &Path,
    highest_status: i32,
) -> Result<(), StorageError> {
    let output = command.stdin(Stdio::null()).output().map_err(device(program, partition))?;
    if output.status.code().is_some_and(|code| code <= highest_status) {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).lines().rev().take(3).collect::<Vec<_>>().join("; ");
    Err(StorageError::Tool { program, path: partition.to_owned(), status: output.status, text })
}
