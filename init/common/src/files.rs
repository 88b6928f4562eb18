//! Reads files up to a limit, and replaces files atomically.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
#[error("{doing} {}: {source}", path.display())]
pub struct FileError {
    doing: &'static str,
    path: PathBuf,
    source: io::Error,
}

impl FileError {
    #[must_use]
    pub fn kind(&self) -> io::ErrorKind {
        self.source.kind()
    }

    pub fn new(doing: &'static str, path: &Path, source: io::Error) -> Self {
        Self { doing, path: path.to_owned(), source }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Unchanged,
    Changed,
}

/// Reads a file of at most `limit` bytes. A longer file is an error.
pub fn read(path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    let fail = |source| FileError::new("reading", path, source);
    let too_large = |text| Err(fail(io::Error::new(io::ErrorKind::FileTooLarge, text)));
    let length = fs::metadata(path).map_err(fail)?.len();
    if length > limit {
        return too_large(format!("{length} bytes, {limit} at most"));
    }
    // Files in /proc have the length 0, and other files may grow.
    let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or_default());
    File::open(path).map_err(fail)?.take(limit.saturating_add(1)).read_to_end(&mut bytes).map_err(fail)?;
    if bytes.len() as u64 > limit {
        return too_large(format!("more than {limit} bytes"));
    }
    Ok(bytes)
}

pub fn read_text(path: &Path, limit: u64) -> Result<String, FileError> {
    String::from_utf8(read(path, limit)?)
        .map_err(|_| FileError::new("reading", path, io::Error::new(io::ErrorKind::InvalidData, "not UTF-8")))
}

/// Replaces a file atomically: after a power cut there is the old file or the new one. Creates missing directories
/// with mode 0755.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<Change, FileError> {
    replace_for(None, path, bytes, mode)
}

/// Like [`replace`], and sets the file's group to `readers`.
pub fn replace_for(readers: Option<u32>, path: &Path, bytes: &[u8], mode: u32) -> Result<Change, FileError> {
    let has_group = readers.is_none_or(|group| fs::metadata(path).is_ok_and(|found| found.gid() == group));
    if has_group && is_already(path, bytes, mode) {
        return Ok(Change::Unchanged);
    }
    make_parent(path)?;
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    let next = path.with_file_name(name);
    let fail = |source| FileError::new("writing", &next, source);
    // Readable only by its owner until its group is set.
    let mut file = create(&next, mode & 0o700).map_err(fail)?;
    if let Some(group) = readers {
        fchown(&file, None, Some(group)).map_err(fail)?;
    }
    file.set_permissions(fs::Permissions::from_mode(mode)).map_err(fail)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(fail)?;
    fs::rename(&next, path).map_err(|source| FileError::new("writing", path, source))?;
    if let Some(directory) = path.parent() {
        File::open(directory)
            .and_then(|dir| dir.sync_all())
            .map_err(|source| FileError::new("syncing", directory, source))?;
    }
    Ok(Change::Changed)
}

/// Removes a file. A missing file is no error.
pub fn remove(path: &Path) -> Result<Change, FileError> {
    match fs::remove_file(path) {
        Ok(()) => Ok(Change::Changed),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Change::Unchanged),
        Err(source) => Err(FileError::new("removing", path, source)),
    }
}

pub fn make_directory(path: &Path, mode: u32) -> Result<(), FileError> {
    DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
        .map_err(|source| FileError::new("making", path, source))
}

fn make_parent(path: &Path) -> Result<(), FileError> {
    match path.parent() {
        Some(parent) if !parent.is_dir() => make_directory(parent, 0o755),
        _ => Ok(()),
    }
}

fn create(path: &Path, mode: u32) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path)?;
    // The umask must not apply, and a file that a crash has left may have another mode.
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    Ok(file)
}

fn is_already(path: &Path, bytes: &[u8], mode: u32) -> bool {
    let same_mode = fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o7777 == mode);
    same_mode && fs::read(path).is_ok_and(|found| found == bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_never_readable_by_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/er/key");
        assert_eq!(replace(&path, b"one", 0o600).unwrap(), Change::Changed);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(replace(&path, b"one", 0o600).unwrap(), Change::Unchanged);
        assert_eq!(replace(&path, b"two", 0o600).unwrap(), Change::Changed);
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "nothing is left beside it");
    }

    #[test]
    fn a_file_gets_the_group_of_its_readers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let own = fs::metadata(dir.path()).unwrap().gid();
        assert_eq!(replace_for(Some(own), &path, b"one", 0o640).unwrap(), Change::Changed);
        assert_eq!(replace_for(Some(own), &path, b"one", 0o640).unwrap(), Change::Unchanged);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        // Only root can set the group of others.
        assert_ne!(replace_for(Some(own + 1), &path, b"one", 0o640).ok(), Some(Change::Unchanged));
    }

    #[test]
    fn a_file_that_is_too_long_is_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("big");
        fs::write(&path, [0; 11]).unwrap();
        assert_eq!(read(&path, 10).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(read(&path, 11).unwrap().len(), 11);
    }

    #[test]
    fn the_limit_holds_for_a_file_without_a_length() {
        let path = Path::new("/proc/self/status");
        assert_eq!(read(path, 10).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert!(read(path, 1 << 20).unwrap().len() > 10);
    }

    #[test]
    fn removing_a_missing_file_is_no_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(remove(&dir.path().join("none")).unwrap(), Change::Unchanged);
    }
}
