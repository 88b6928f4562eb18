//! Archives that were compressed after `docker save`.

use std::fs::{self, File};
use std::io::{BufReader, Read, Seek, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use tempfile::NamedTempFile;

/// Largest unpacked archive. A small file can unpack to one that fills the disk.
const UNPACKED_MAX: u64 = 64 << 30;

/// Unpacks a file that begins like one of gzip, xz or zstd to a file in `directory`. `None` for other files.
pub(super) fn unpack(path: &Path, directory: &Path, advance: &dyn Fn(u64)) -> Result<Option<NamedTempFile>> {
    let Some(mut data) = open(path)? else { return Ok(None) };
    fs::create_dir_all(directory).context("creating the directory of images")?;
    let mut unpacked =
        NamedTempFile::new_in(directory).context("creating a file for the unpacked archive")?;
    copy(&mut data, unpacked.as_file_mut(), UNPACKED_MAX, advance).context("unpacking the archive")?;
    Ok(Some(unpacked))
}

fn open(path: &Path) -> Result<Option<Box<dyn Read>>> {
    let mut file = File::open(path)?;
    let mut start = [0; 6];
    let _ = file.read(&mut start)?;
    file.rewind()?;
    let file = BufReader::new(file);
    Ok(Some(match start {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(file)),
        [0xfd, b'7', b'z', b'X', b'Z', 0] => Box::new(liblzma::read::XzDecoder::new_multi_decoder(file)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::stream::read::Decoder::with_buffer(file)?),
        _ => return Ok(None),
    }))
}

fn copy(from: &mut dyn Read, to: &mut File, limit: u64, advance: &dyn Fn(u64)) -> Result<()> {
    let mut buffer = vec![0; 256 * 1024];
    let mut size = 0;
    loop {
        let count = from.read(&mut buffer)?;
        let Some(bytes) = buffer.get(..count).filter(|bytes| !bytes.is_empty()) else { return Ok(()) };
        size += bytes.len() as u64;
        ensure!(size <= limit, "it has more than {} MiB", limit >> 20);
        to.write_all(bytes)?;
        advance(bytes.len() as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_that_is_too_large_is_not_unpacked_further() {
        let mut file = tempfile::tempfile().unwrap();
        let error = copy(&mut std::io::repeat(0), &mut file, 1 << 20, &|_| ()).unwrap_err();
        assert_eq!(error.to_string(), "it has more than 1 MiB");
        assert_eq!(file.metadata().unwrap().len(), 1 << 20);
    }
}
