//! The files of `machines/` as one archive. Configs are much alike, so they compress well together.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

use crate::age_file::Recipients;
use crate::history;

/// Enough for the configs of some thousand machines.
const UNPACKED_MAX: u64 = 2 << 30;
/// The magic number of a zstd frame that decoders skip.
const SKIPPABLE_FRAME: u32 = 0x184d_2a50;

/// Contents by name.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

fn belongs(name: &str) -> bool {
    name == history::FILE || (name.ends_with(".slipway") && !name.contains('/'))
}

pub(super) fn read(directory: &Path) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str().filter(|name| belongs(name)) {
            files.insert(name.to_owned(), fs::read(entry.path())?);
        }
    }
    Ok(files)
}

pub(super) fn pack(files: &Files) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(zstd::Encoder::new(Vec::new(), 0)?);
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o600);
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, name, bytes.as_slice())?;
    }
    archive.into_inner()?.finish()
}

/// Follows the archive, where older versions skip it. An age file does not tell whom it is encrypted to, and a merge can
/// combine one operator's archive with another's secrets.
pub(super) fn trailer(recipients: &Recipients) -> Vec<u8> {
    let keys = String::from_iter(recipients.values().map(|key| format!("{key}\n")));
    [&SKIPPABLE_FRAME.to_le_bytes(), &(keys.len() as u32).to_le_bytes(), keys.as_bytes()].concat()
}

pub(super) fn unpack(bytes: &[u8]) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in tar::Archive::new(zstd::Decoder::new(bytes)?.take(UNPACKED_MAX)).entries()? {
        let mut entry = entry?;
        let name = entry.path()?.to_string_lossy().into_owned();
        if !belongs(&name) {
            return Err(io::Error::other(format!(
                "{name:?} is no config: a newer slipway may have written it"
            )));
        }
        entry.read_to_end(files.entry(name).or_default())?;
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_machines_are_unpacked() {
        let files = |name: &str| Files::from([(name.to_owned(), b"text".to_vec())]);
        assert_eq!(unpack(&pack(&files("w1.slipway")).unwrap()).unwrap(), files("w1.slipway"));
        for name in ["other/w1.slipway", "notes.txt"] {
            assert!(unpack(&pack(&files(name)).unwrap()).is_err(), "{name}");
        }
    }
}
