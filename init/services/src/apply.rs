//! Writes the files of services, and restarts services after a change of their files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use machine_config::service::{Table, TableError};
use node_common::files::{self, FileError};
use node_common::paths;
use runtime::restart::{RestartError, restart};

use super::changes::{affected, differs};
use super::{File, Readers};

const SERVICES_MAX_BYTES: u64 = 1024 * 1024;
/// Lists changed files until their services have restarted.
const CHANGED: &str = "/run/slipway/pki/changed";

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("reading the list of services: {0}")]
    Services(TableError),
    #[error(transparent)]
    Restart(#[from] RestartError),
}

/// Writes the files and returns those that had other contents. An agent that was killed before it restarted their
/// services has left their paths in [`CHANGED`].
pub(crate) fn write_all(files: &[File]) -> Result<BTreeSet<PathBuf>, FileError> {
    let left = files::read_text(Path::new(CHANGED), SERVICES_MAX_BYTES).unwrap_or_default();
    let mut changed: BTreeSet<PathBuf> = left.lines().map(PathBuf::from).collect();
    let is_changed = |file: &&File| std::fs::read(&file.path).is_ok_and(|old| differs(file, &old));
    changed.extend(files.iter().filter(is_changed).map(|file| file.path.clone()));
    let text: String = changed.iter().map(|path| format!("{}\n", path.display())).collect();
    write(Readers::Root, Path::new(CHANGED), text.as_bytes())?;
    for file in files {
        write(file.readers, &file.path, &file.bytes)?;
    }
    Ok(changed)
}

/// Restarts the services that use `changed` files.
pub(crate) fn restart_affected(files: &[File], changed: &BTreeSet<PathBuf>) -> Result<(), ApplyError> {
    if !changed.is_empty() {
        let table = files::read(Path::new(paths::SERVICES), SERVICES_MAX_BYTES)?;
        let table = Table::decode(&table).map_err(ApplyError::Services)?;
        restart(&affected(&table, files, changed))?;
    }
    files::remove(Path::new(CHANGED)).map(drop).map_err(ApplyError::File)
}

pub(crate) fn write(readers: Readers, path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let (group, mode) = match readers {
        Readers::All => (None, 0o644),
        Readers::Group(group) => (Some(group.number()), 0o640),
        Readers::Root => (None, 0o600),
    };
    files::replace_for(group, path, bytes, mode).map(drop)
}
