//! Archives of a release. Equal files give equal archives.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Roles have most of their files in common. In a window of 2^29 bytes they are compressed once; `zstd --long=29` unpacks
/// such archives.
const WINDOW_LOG: u32 = 29;
/// Images are compressed already: higher levels only take longer.
const LEVEL: i32 = 9;

pub struct Archive {
    path: PathBuf,
    /// The directory of all files in the archive.
    top: &'static str,
    tar: tar::Builder<zstd::Encoder<'static, BufWriter<File>>>,
}

impl Archive {
    pub fn create(path: &Path) -> Result<Self> {
        Self::new(path, "slipway", WINDOW_LOG)
    }

    /// A part of a Debian package. dpkg refuses larger windows.
    pub fn for_dpkg(path: &Path) -> Result<Self> {
        Self::new(path, "", 27)
    }

    fn new(path: &Path, top: &'static str, window_log: u32) -> Result<Self> {
        let attempt = || {
            let file = BufWriter::new(File::create(path)?);
            let mut encoder = zstd::Encoder::new(file, LEVEL)?;
            encoder.window_log(window_log)?;
            encoder.long_distance_matching(true)?;
            encoder.include_checksum(true)?;
            Ok::<_, std::io::Error>(encoder)
        };
        let mut tar = tar::Builder::new(attempt().with_context(|| format!("creating {}", path.display()))?);
        tar.mode(tar::HeaderMode::Deterministic);
        // Holes depend on the file system.
        tar.sparse(false);
        Ok(Self { path: path.to_owned(), top, tar })
    }

    pub fn add(&mut self, name: &str, file: &Path) -> Result<()> {
        self.tar
            .append_path_with_name(file, Path::new(self.top).join(name))
            .with_context(|| format!("adding {} to {}", file.display(), self.path.display()))
    }

    pub fn add_link(&mut self, name: &str, target: &str) -> Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        header.set_mode(0o777);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(tar::DETERMINISTIC_TIMESTAMP);
        self.tar
            .append_link(&mut header, Path::new(self.top).join(name), target)
            .with_context(|| format!("adding the link {name} to {}", self.path.display()))
    }

    pub fn finish(self) -> Result<()> {
        let Self { path, tar, .. } = self;
        tar.into_inner()
            .and_then(zstd::Encoder::finish)
            .and_then(|mut file| file.flush())
            .with_context(|| format!("writing {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use super::*;

    const SIZE: usize = 5_000_000;

    /// Bytes that cannot be compressed.
    fn noise() -> Vec<u8> {
        let mut state = 1_u64;
        let next = || {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state.to_le_bytes()
        };
        std::iter::repeat_with(next).flatten().take(SIZE).collect()
    }

    /// Archives a large file twice, in a new directory.
    fn archive(modified: SystemTime) -> Vec<u8> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("slot.img");
        fs::write(&file, noise()).unwrap();
        File::options().write(true).open(&file).unwrap().set_modified(modified).unwrap();
        let path = directory.path().join("archive");
        let mut archive = Archive::create(&path).unwrap();
        archive.add("images/lb/slot.img", &file).unwrap();
        archive.add("images/etcd/slot.img", &file).unwrap();
        archive.add_link("kubectl", "images/tools/kubectl").unwrap();
        archive.finish().unwrap();
        fs::read(path).unwrap()
    }

    #[test]
    fn archives_depend_only_on_the_contents_of_files() {
        assert!(archive(SystemTime::now()) == archive(SystemTime::UNIX_EPOCH));
    }

    #[test]
    fn a_file_that_two_roles_share_is_compressed_once() {
        let bytes = archive(SystemTime::now());
        assert!((SIZE..SIZE + 100_000).contains(&bytes.len()), "{}", bytes.len());
        let mut decoder = zstd::Decoder::new(&bytes[..]).unwrap();
        decoder.window_log_max(WINDOW_LOG).unwrap();
        let mut archive = tar::Archive::new(decoder);
        let mut names = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            names.push(entry.path().unwrap().display().to_string());
            std::io::copy(&mut entry, &mut std::io::sink()).unwrap();
        }
        assert_eq!(names, ["slipway/images/lb/slot.img", "slipway/images/etcd/slot.img", "slipway/kubectl"]);
    }
}
