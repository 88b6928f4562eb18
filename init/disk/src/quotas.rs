//! Project quotas on DATA, which limit volumes of pods.
//!
//! New file systems have them. On disks of earlier versions, tune2fs adds them once, before the first mount.

use std::path::Path;

use node_common::files;

use super::format::{self, run};
use super::{StorageError, content};

/// Exists while tune2fs changes the file system. `e2fsck -p` refuses some of what a power cut leaves then.
pub(super) const CHANGING: &str = "/state/adding-quotas";

/// Repairs the file system after a power cut while tune2fs changed it.
pub(super) fn repair(partition: &Path) -> Result<(), StorageError> {
    tracing::warn!(partition = %partition.display(), "adding quotas was interrupted: repairing the file system");
    // The second run frees blocks that the first one has taken from a damaged quota file.
    for _ in 0..2 {
        run("/usr/sbin/e2fsck", &["-f", "-y"], partition, 1)?;
    }
    Ok(())
}

/// Adds quotas to a file system without errors that is not mounted.
pub(super) fn add(partition: &Path, changing: &Path) -> Result<(), StorageError> {
    let mut added = Ok(());
    if !are_supported(partition)? {
        tracing::info!(partition = %partition.display(), "adding quotas");
        files::replace(changing, b"", 0o600)?;
        added = run("/usr/sbin/tune2fs", &["-O", "project", "-Q", "prjquota"], partition, 0);
        if added.is_err() {
            repair(partition)?;
        }
        format::sync(partition)?;
    }
    files::remove(changing)?;
    added
}

/// Whether the file system has project quotas.
pub(super) fn are_supported(partition: &Path) -> Result<bool, StorageError> {
    Ok(content::ext(&format::head(partition)?).is_some_and(|ext| ext.has_project_quotas))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::FileExt;

    use super::super::volume::DATA;
    use super::*;

    const BLOCK: usize = 4096;
    /// What e2fsck finds in a file system without errors.
    const CLEAN: i32 = 0;

    fn check(partition: &Path) -> Result<(), StorageError> {
        run("/usr/sbin/e2fsck", &["-f", "-n"], partition, CLEAN)
    }

    #[test]
    fn new_file_systems_have_quotas() {
        let dir = tempfile::tempdir().unwrap();
        let partition = dir.path().join("data");
        File::create(&partition).unwrap().set_len(16 << 20).unwrap();
        format::create(&partition, &DATA).unwrap();
        assert!(are_supported(&partition).unwrap());
        check(&partition).unwrap();
    }

    #[test]
    fn quotas_are_added_in_spite_of_power_cuts() {
        let dir = tempfile::tempdir().unwrap();
        let [partition, changing] = ["data", "changing"].map(|name| dir.path().join(name));
        File::create(&partition).unwrap().set_len(16 << 20).unwrap();
        let old =
            ["-q", "-F", "-t", "ext4", "-L", DATA.label, "-d", concat!(env!("CARGO_MANIFEST_DIR"), "/src")];
        run("/usr/sbin/mke2fs", &old, &partition, 0).unwrap();
        assert!(!are_supported(&partition).unwrap());
        let before = fs::read(&partition).unwrap();
        add(&partition, &changing).unwrap();
        assert!(are_supported(&partition).unwrap() && !changing.exists());
        let after = fs::read(&partition).unwrap();

        let changed: Vec<usize> = (0..before.len())
            .step_by(BLOCK)
            .filter(|at| before[*at..at + BLOCK] != after[*at..at + BLOCK])
            .collect();
        assert!((4..32).contains(&changed.len()), "{changed:?}");
        // A disk writes blocks in any order: the bits of `written` select those before the power cut.
        for written in (0..1_u32 << changed.len().min(31)).step_by((1 << changed.len()) / 24 + 1) {
            fs::write(&partition, &before).unwrap();
            let file = File::options().write(true).open(&partition).unwrap();
            for (_, at) in changed.iter().enumerate().filter(|(bit, _)| written >> bit & 1 == 1) {
                file.write_all_at(&after[*at..at + BLOCK], *at as u64).unwrap();
            }
            fs::write(&changing, "").unwrap();
            repair(&partition).unwrap();
            format::check(&partition).unwrap();
            add(&partition, &changing).unwrap();
            assert!(are_supported(&partition).unwrap() && !changing.exists(), "{written:b}");
            check(&partition).unwrap_or_else(|error| panic!("{written:b}: {error}"));
        }
    }
}
