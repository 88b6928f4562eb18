//! Directories of the store, each created once for its cache key.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use image_format::Digest;

use super::{Store, failed};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Area {
    /// Unpacked tool sets and toolchains.
    Trees,
    /// Outputs of components.
    Built,
    /// Outputs of components that came from a cache. They are no evidence for `slipway verify`.
    Cached,
    /// Compressed files of images.
    CompressedFiles,
    /// Images and other artifacts.
    Images,
}

impl Area {
    fn directory(self) -> &'static str {
        match self {
            Area::Trees => "trees",
            Area::Built => "built",
            Area::Cached => "cached",
            Area::CompressedFiles => "packs",
            Area::Images => "images",
        }
    }
}

#[derive(Debug)]
pub enum Entry {
    Ready(PathBuf),
    /// The caller must create the entry.
    Vacant(EntryWriter),
}

/// Creates an entry. Other processes that need it wait for `commit` or drop.
#[derive(Debug)]
pub struct EntryWriter {
    directory: PathBuf,
    destination: PathBuf,
    /// The kernel releases it when the process dies.
    _lock: File,
}

impl Store {
    /// The path of a finished entry.
    #[must_use]
    pub fn entry_path(&self, area: Area, key: &Digest) -> PathBuf {
        self.root.join(area.directory()).join(key.to_string())
    }

    /// Finds or creates an entry. If another process is creating it, calls `waiting` and waits for that process.
    pub fn entry(&self, area: Area, key: &Digest, waiting: impl FnOnce()) -> Result<Entry> {
        let destination = self.entry_path(area, key);
        if destination.is_dir() {
            // Fails in a store that others have filled, where nothing is removed either.
            let _ = File::open(&destination).and_then(|entry| entry.set_modified(SystemTime::now()));
            return Ok(Entry::Ready(destination));
        }
        let lock = self.lock_exclusively(&format!("{}-{key}", area.directory()), waiting)?;
        if destination.is_dir() {
            return Ok(Entry::Ready(destination));
        }
        // A process that was killed can have left this directory.
        let directory = self.root.join("tmp").join(format!("{}-{key}", area.directory()));
        remove_tree(&directory)?;
        std::fs::create_dir(&directory).map_err(failed("creating", &directory))?;
        Ok(Entry::Vacant(EntryWriter { directory, destination, _lock: lock }))
    }

    /// The directories of all finished entries, sorted.
    pub fn entries(&self, area: Area) -> Result<Vec<PathBuf>> {
        let directory = self.root.join(area.directory());
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&directory).map_err(failed("listing", &directory))? {
            found.push(entry.map_err(failed("listing", &directory))?.path());
        }
        found.sort();
        Ok(found)
    }

    /// Removes entries that were not used for this long.
    pub fn remove_unused(&self, area: Area, age: Duration) -> Result<()> {
        for entry in self.entries(area)? {
            let used =
                entry.metadata().and_then(|entry| entry.modified()).map_err(failed("reading", &entry))?;
            let Some(name) = entry.file_name().filter(|_| used.elapsed().is_ok_and(|unused| unused > age))
            else {
                continue;
            };
            // An interrupted removal must not leave half an entry.
            let removed = self.root.join("tmp").join(name);
            remove_tree(&removed)?;
            std::fs::rename(&entry, &removed).map_err(failed("removing", &entry))?;
            remove_tree(&removed)?;
        }
        Ok(())
    }

    /// Takes a lock that ends with the returned file or the process. Calls `waiting` if another process holds the lock.
    pub fn lock_exclusively(&self, name: &str, waiting: impl FnOnce()) -> Result<File> {
        // Lock files are never removed: a process that waits for a removed file would get in beside the next one.
        let path = self.root.join("locks").join(name);
        let file = File::options().create(true).truncate(false).write(true).open(&path);
        let file = file.map_err(failed("locking", &path))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                waiting();
                file.lock().map_err(failed("locking", &path))?;
            }
            Err(TryLockError::Error(error)) => return Err(failed("locking", &path)(error)),
        }
        Ok(file)
    }
}

impl EntryWriter {
    /// The empty directory to fill.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Makes the entry visible to others.
    pub fn commit(self) -> Result<PathBuf> {
        let directory = File::open(&self.directory).map_err(failed("opening", &self.directory))?;
        #[cfg(not(target_os = "linux"))]
        directory.sync_all().map_err(failed("syncing", &self.directory))?;
        #[cfg(target_os = "linux")]
        rustix::fs::syncfs(&directory).map_err(|errno| failed("syncing", &self.directory)(errno.into()))?;
        std::fs::rename(&self.directory, &self.destination).map_err(failed("creating", &self.destination))?;
        sync_directory(self.destination.parent().unwrap_or(&self.destination))?;
        Ok(self.destination.clone())
    }
}

impl Drop for EntryWriter {
    fn drop(&mut self) {
        // After a commit the directory is gone. `entry` removes leftovers.
        if let Err(error) = remove_tree(&self.directory) {
            tracing::debug!(%error, "leaving an unfinished entry in the store");
        }
    }
}

/// Makes a rename in `path` survive a power failure.
pub(super) fn sync_directory(path: &Path) -> Result<()> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(failed("syncing", path))
}

/// Removes a tree that can contain read-only directories.
fn remove_tree(path: &Path) -> Result<()> {
    use std::os::unix::fs::PermissionsExt;
    match std::fs::remove_dir_all(path) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
        Err(error) => return Err(failed("removing", path)(error)),
    }
    for entry in walkdir::WalkDir::new(path).into_iter().flatten() {
        if entry.file_type().is_dir() {
            let _ = std::fs::set_permissions(entry.path(), std::fs::Permissions::from_mode(0o700));
        }
    }
    std::fs::remove_dir_all(path).map_err(failed("removing", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store() -> (tempfile::TempDir, Store) {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        (directory, store)
    }

    fn writer(store: &Store, key: &Digest) -> EntryWriter {
        match store.entry(Area::Built, key, || {}).unwrap() {
            Entry::Vacant(writer) => writer,
            Entry::Ready(path) => panic!("{} is there already", path.display()),
        }
    }

    #[test]
    fn an_entry_appears_only_when_it_is_committed() {
        let (_guard, store) = store();
        let key = Digest::of(b"key");
        let abandoned = writer(&store, &key);
        std::fs::write(abandoned.directory().join("half"), "half").unwrap();
        drop(abandoned);
        let finished = writer(&store, &key);
        assert!(!finished.directory().join("half").exists());
        std::fs::write(finished.directory().join("whole"), "whole").unwrap();
        let path = finished.commit().unwrap();
        assert_eq!(std::fs::read_to_string(path.join("whole")).unwrap(), "whole");
        assert!(matches!(store.entry(Area::Built, &key, || {}).unwrap(), Entry::Ready(_)));
    }

    #[test]
    fn entries_are_removed_when_they_were_not_used_for_a_long_time() {
        let (_guard, store) = store();
        let keys = [Digest::of(b"unused"), Digest::of(b"used")];
        for key in &keys {
            let path = writer(&store, key).commit().unwrap();
            File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        store.entry(Area::Built, &keys[1], || {}).unwrap();
        store.remove_unused(Area::Built, Duration::from_secs(3600)).unwrap();
        assert_eq!(store.entries(Area::Built).unwrap(), [store.entry_path(Area::Built, &keys[1])]);
    }

    #[test]
    fn leftovers_of_a_killed_process_are_removed() {
        let (_guard, store) = store();
        let key = Digest::of(b"key");
        let killed = writer(&store, &key);
        std::fs::create_dir(killed.directory().join("directory")).unwrap();
        // SIGKILL runs no destructor, but the kernel closes the lock file.
        let EntryWriter { _lock, .. } = &*std::mem::ManuallyDrop::new(killed);
        _lock.unlock().unwrap();
        assert_eq!(std::fs::read_dir(writer(&store, &key).directory()).unwrap().count(), 0);
    }

    #[test]
    fn a_second_writer_waits_and_finds_the_entry() {
        let (_guard, store) = store();
        let key = Digest::of(b"key");
        let first = writer(&store, &key);
        let (notify, waiting) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let second = scope.spawn(|| store.entry(Area::Built, &key, || notify.send(()).unwrap()));
            waiting.recv().unwrap();
            first.commit().unwrap();
            assert!(matches!(second.join().unwrap().unwrap(), Entry::Ready(_)));
        });
    }
}
