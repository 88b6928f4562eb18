//! The directories of a machine's files.

use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::spec::{Create, Disk, MachineSpec};
use crate::error::{Doing, Result, on};

/// A machine's copy of the firmware's variables, beside its disks.
pub(crate) const UEFI_VARIABLES: &str = "uefi-variables.fd";

#[derive(Debug, Clone)]
pub struct Place {
    /// Disks and console, kept as long as the lab.
    pub kept: PathBuf,
    /// Sockets and temporary files. A short path, because socket paths are limited to 107 bytes.
    pub run: PathBuf,
    /// For the files that back the memory of User-mode Linux, which must be mappable as code.
    pub memory: PathBuf,
}

impl Place {
    pub fn console(&self) -> PathBuf {
        self.kept.join("console.log")
    }

    pub fn uefi_variables(&self) -> PathBuf {
        self.kept.join(UEFI_VARIABLES)
    }

    /// The socket of a port of the switch.
    pub fn cable(&self, number: usize) -> PathBuf {
        self.run.join(if number == 0 { "net".to_owned() } else { format!("net{number}") })
    }

    /// Emptied before each start.
    pub fn scratch(&self) -> PathBuf {
        self.run.join("run")
    }

    /// Creates the directories and the disks, except overlays.
    pub fn prepare(&self, spec: &MachineSpec) -> Result<()> {
        fs::create_dir_all(&self.kept).doing(on("creating", &self.kept))?;
        fs::create_dir_all(&self.run).doing(on("creating", &self.run))?;
        spec.disks.iter().try_for_each(|disk| self.create(disk))
    }

    pub fn clear_scratch(&self) -> Result<()> {
        let scratch = self.scratch();
        match fs::remove_dir_all(&scratch) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(error).doing(on("removing", &scratch))?
            }
            _ => {}
        }
        fs::create_dir_all(&scratch).doing(on("creating", &scratch))
    }

    pub fn disk(&self, disk: &Disk) -> PathBuf {
        self.kept.join(&disk.path)
    }

    fn create(&self, disk: &Disk) -> Result<()> {
        let path = self.disk(disk);
        if path.exists() {
            return Ok(());
        }
        match &disk.create {
            Some(Create::Blank { bytes }) => {
                let file = File::create(&path).doing(on("creating", &path))?;
                file.set_len(*bytes).doing(on("sizing", &path))
            }
            Some(Create::Copy { image, extra_bytes }) => {
                let doing = || format!("copying {} to {}", image.display(), path.display());
                copy(image, &path, *extra_bytes).doing(doing)
            }
            Some(Create::Overlay { .. }) | None => Ok(()),
        }
    }
}

/// Copies an image without its holes.
fn copy(image: &Path, to: &Path, extra_bytes: u64) -> io::Result<()> {
    let mut image = File::open(image)?;
    let mut disk = File::create(to)?;
    let length = image.metadata()?.len();
    disk.set_len(length.saturating_add(extra_bytes))?;
    let mut end = 0;
    while end < length {
        let start = match seek(&image, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            found => found?,
        };
        end = seek(&image, SeekFrom::Hole(start))?;
        image.seek(io::SeekFrom::Start(start))?;
        disk.seek(io::SeekFrom::Start(start))?;
        // Shares the blocks where the file system can.
        io::copy(&mut image.by_ref().take(end.saturating_sub(start)), &mut disk)?;
    }
    Ok(())
}

/// A directory for `bytes` of machine memory: `/dev/shm` if it has room and allows executable mappings, or `fallback`.
#[cfg(target_os = "linux")]
pub fn memory_directory(bytes: u64, fallback: &Path) -> PathBuf {
    let shm = Path::new("/dev/shm");
    let usable = rustix::fs::statvfs(shm).is_ok_and(|stat| {
        let free = stat.f_bavail.saturating_mul(stat.f_frsize);
        !stat.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC) && free >= bytes
    });
    let writable = rustix::fs::access(shm, rustix::fs::Access::WRITE_OK).is_ok();
    if usable && writable { shm.to_owned() } else { fallback.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, MetadataExt};

    use super::*;

    #[test]
    fn an_existing_disk_keeps_its_content() {
        let dir = tempfile::tempdir().unwrap();
        let place = Place { kept: dir.path().to_owned(), run: dir.path().join("run"), memory: "/tmp".into() };
        let disk = Disk::created("data.img", Create::Blank { bytes: 1 << 20 });
        place.create(&disk).unwrap();
        assert_eq!(fs::metadata(place.disk(&disk)).unwrap().len(), 1 << 20);
        fs::write(place.disk(&disk), b"used").unwrap();
        place.create(&disk).unwrap();
        assert_eq!(fs::read(place.disk(&disk)).unwrap(), b"used");
    }

    #[test]
    fn the_copy_of_an_image_is_larger_and_has_its_holes() {
        let dir = tempfile::tempdir().unwrap();
        let (image, to) = (dir.path().join("image"), dir.path().join("disk"));
        let file = File::create(&image).unwrap();
        file.set_len(64 << 20).unwrap();
        file.write_all_at(b"first", 0).unwrap();
        file.write_all_at(b"second", 40 << 20).unwrap();
        copy(&image, &to, 1 << 20).unwrap();
        let copied = fs::read(&to).unwrap();
        assert_eq!(copied.len(), 65 << 20);
        assert!(copied.starts_with(b"first") && copied[40 << 20..].starts_with(b"second"));
        assert!(fs::metadata(&to).unwrap().blocks() * 512 < 1 << 20);
    }

    #[test]
    fn memory_that_does_not_fit_goes_to_the_fallback() {
        assert_eq!(memory_directory(u64::MAX, Path::new("/fallback")), Path::new("/fallback"));
    }
}
