//! An update bundle on this host. The machine checks its signature.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use image_format::update::{BLOCK, Header, SignedHeader, for_each_block};
use machine_config::Arch;
use node_api::reply::BlockRange;

#[derive(Debug, Clone)]
pub struct Bundle {
    path: PathBuf,
    header: Header,
    /// Where the blocks begin: behind the signed header and the index.
    contents: u64,
}

impl Bundle {
    /// The role with the architecture: `worker` or `worker-arm64`.
    #[must_use]
    pub fn image(&self) -> String {
        let Header { role, arch, .. } = self.header();
        arch.parse().map_or_else(|_| format!("{role}-{arch}"), |arch: Arch| arch.qualify(role))
    }

    pub fn open(path: &Path) -> Result<Self> {
        Self::read(path).with_context(|| format!("reading {}", path.display()))
    }

    fn read(path: &Path) -> Result<Self> {
        let mut reader = BufReader::with_capacity(1 << 20, File::open(path)?);
        let header = SignedHeader::read(&mut reader)?.parse()?;
        let mut index = header.read_index(&mut reader)?.into_iter();
        let contents = reader.stream_position()?;
        for_each_block(&mut reader, |block| match index.next() {
            Some(digest) if digest == Digest::of(block) => Ok(()),
            _ => Err(io::Error::other("it is damaged: copy it again")),
        })?;
        ensure!(index.next().is_none(), "it is truncated: copy it again");
        Ok(Self { path: path.to_owned(), header, contents })
    }

    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The signed header and the index, and their length.
    pub fn offer(&self) -> io::Result<(impl Read + Send + use<>, u64)> {
        Ok((File::open(&self.path)?.take(self.contents), self.contents))
    }

    /// The contents of blocks.
    pub fn blocks(&self, ranges: Vec<BlockRange>) -> io::Result<impl Read + Send + use<>> {
        let file = File::open(&self.path)?;
        Ok(Blocks { file: file.take(0), contents: self.contents, ranges: ranges.into_iter() })
    }
}

struct Blocks {
    file: io::Take<File>,
    contents: u64,
    ranges: std::vec::IntoIter<BlockRange>,
}

impl Read for Blocks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.file.limit() == 0 {
            let Some(range) = self.ranges.next() else { return Ok(0) };
            let at = self.contents + u64::from(range.first) * BLOCK as u64;
            self.file.get_mut().seek(SeekFrom::Start(at))?;
            self.file.set_limit(u64::from(range.count) * BLOCK as u64);
        }
        self.file.read(buffer)
    }
}
