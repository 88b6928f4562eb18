//! The disks with STATE and DATA in this boot, and their record. Several agents change them, one at a time.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use node_common::files;
use serde::{Deserialize, Serialize};

use super::encryption::luks::Header;
use super::mirror;
use super::record::Record;
use super::{StorageError, device};

/// Only root can read it.
pub(super) const DIRECTORY: &str = "/run/slipway/storage";
const PATH: &str = "/run/slipway/storage/disks.json";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SystemDisks {
    /// In the order of the mirror's members, without failed ones.
    pub paths: [Option<PathBuf>; 2],
    /// The members that have failed in this boot.
    pub failed: Vec<PathBuf>,
    pub record: Option<Record>,
    /// The partition in which the initramfs has found the system.
    pub slot: Option<PathBuf>,
    /// Of tasks that have ended. The disks agent shows them.
    pub problems: BTreeMap<Task, String>,
    /// By the labels of their volumes.
    pub headers: BTreeMap<String, Header>,
    pub was_unlocked_by_tpm: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Task {
    /// DATA is not mounted.
    Data,
    Encrypt,
    Migrate,
    Tpm,
    Mirror,
    CopySystem,
}

impl SystemDisks {
    /// Empty until the storage agent has found the disks.
    pub fn load() -> Result<Self, StorageError> {
        match files::read(PATH.as_ref(), 1 << 20) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => serde_json::from_slice(&bytes?)
                .map_err(io::Error::from)
                .map_err(device("reading", PATH.as_ref())),
        }
    }

    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.paths.iter().filter_map(Option::as_deref)
    }

    /// Why /var is empty and in memory.
    pub fn lacks_data(&self) -> Option<&str> {
        self.problems.get(&Task::Data).map(String::as_str)
    }

    pub(super) fn publish(&self) -> Result<(), StorageError> {
        let bytes =
            serde_json::to_vec(self).map_err(io::Error::from).map_err(device("writing", PATH.as_ref()))?;
        Ok(files::replace(PATH.as_ref(), &bytes, 0o600).map(drop)?)
    }

    /// Writes a changed record to each disk. One of a mirror may fail, and then leaves it.
    pub fn change<T>(change: impl FnOnce(&mut Self) -> T) -> Result<T, StorageError> {
        let _lock = lock(DIRECTORY.as_ref())?;
        let mut disks = Self::load()?;
        let before = disks.record.clone();
        let outcome = change(&mut disks);
        if disks.record != before {
            disks.store()?;
        }
        disks.publish().map(|()| outcome)
    }

    fn store(&mut self) -> Result<(), StorageError> {
        let Some(record) = &mut self.record else { return Ok(()) };
        record.serial = record.serial.saturating_add(1);
        let mut paths = self.paths.iter().enumerate();
        match paths.find_map(|(member, path)| Some((member, record.store(path.as_ref()?).err()?))) {
            None => Ok(()),
            Some((member, _)) if mirror::drop_member(self, member) => self.store(),
            Some((_, error)) => Err(error),
        }
    }
}

pub(super) fn lock(path: &Path) -> Result<File, StorageError> {
    File::open(path).and_then(|file| file.lock().map(|()| file)).map_err(device("locking", path))
}
