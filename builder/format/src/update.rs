//! The update bundle: a signed header, an index with the digest of each block, and the blocks of slot and kernel.
//!
//! It begins with six lines of text: the format, the four lines of a minisign signature, and the header in JSON. A machine
//! gets all up to the end of the index, and asks for the blocks that it does not have.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read, Write};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Digest;

/// Files in a slot begin at multiples of this, so a file that only moved is not sent again.
pub const BLOCK: usize = 4096;
const DIGEST: usize = 32;
const FORMAT: &str = "slipway-update 1\n";
/// minisign does not sign its first line, so the text is fixed.
const COMMENT: &str = "untrusted comment: signed by slipway\n";
/// Of a line of text.
const LINE_MAX: u64 = 4096;
/// Digests in an index: enough for a slot and an ESP.
const BLOCKS_MAX: u64 = 384 << 10;

/// The architecture of updates that name none.
const X86_64: &str = "x86-64";
/// Precedes the optional components in the signature's trusted comment.
const COMPONENTS: &str = "components=";

/// Older machines read it, too. So new fields must be safe to ignore, or the first line gets another number. Machines of 35c7354
/// refuse fields that they do not know: a new field is left out where it has its default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Header {
    pub role: String,
    pub version: String,
    /// As Rust names it, with `-` for `_`.
    #[serde(default = "x86_64", skip_serializing_if = "is_x86_64")]
    pub arch: String,
    /// The optional components in the slot, or `None` for updates that do not tell. So an empty list must be written, too,
    /// which 35c7354 would refuse in the JSON. The list is in the trusted comment, which the signature covers as well.
    #[serde(skip)]
    pub components: Option<BTreeSet<String>>,
    /// Machines refuse a lower generation than they have had.
    pub generation: u64,
    pub expires: Timestamp,
    /// Absent in roles without it, like `etcd`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<String>,
    /// The slot's dm-verity root hash.
    pub root: Digest,
    /// Bytes of the slot image.
    pub slot: u64,
    /// Bytes of the unified kernel image.
    pub kernel: u64,
    /// Whether the kernel is signed for Secure Boot.
    pub is_signed: bool,
    /// Digest of the index.
    pub index: Digest,
}

fn x86_64() -> String {
    X86_64.to_owned()
}

fn is_x86_64(arch: &str) -> bool {
    arch == X86_64
}

// Not as sources: machines show only the text, and the command would show the cause twice.
impl From<io::Error> for UpdateError {
    fn from(error: io::Error) -> Self {
        Self::Read(error)
    }
}

impl From<serde_json::Error> for UpdateError {
    fn from(error: serde_json::Error) -> Self {
        Self::Header(error)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    #[error("reading the update: {0}")]
    Read(io::Error),
    #[error("not an update: it does not begin with the line \"slipway-update 1\"")]
    NotAnUpdate,
    #[error("the signed header is invalid: {0}")]
    Header(serde_json::Error),
    #[error("the update is damaged: its index differs from the signed one")]
    Index,
    #[error("the update is larger than a disk has space for")]
    TooLarge,
}

/// The lines before the index, as they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedHeader {
    pub signature: String,
    pub text: String,
}

impl SignedHeader {
    /// # Errors
    /// If reading fails, or it is no update.
    pub fn read(from: &mut impl BufRead) -> Result<Self, UpdateError> {
        if line(from)? != FORMAT || line(from)? != COMMENT {
            return Err(UpdateError::NotAnUpdate);
        }
        let signature = [COMMENT, &line(from)?, &line(from)?, &line(from)?].concat();
        Ok(Self { signature, text: line(from)? })
    }

    /// Parses the header. Machines check the signature before.
    ///
    /// # Errors
    /// If it is invalid, or the update too large.
    pub fn parse(&self) -> Result<Header, UpdateError> {
        let header =
            Header { components: self.components(), ..serde_json::from_slice(self.text.as_bytes())? };
        if header.blocks() > BLOCKS_MAX { Err(UpdateError::TooLarge) } else { Ok(header) }
    }

    fn components(&self) -> Option<BTreeSet<String>> {
        let comment = self.signature.lines().nth(2)?;
        let list = comment.split(' ').find_map(|word| word.strip_prefix(COMPONENTS))?;
        Some(list.split_terminator(',').map(str::to_owned).collect())
    }
}

fn line(from: &mut impl BufRead) -> Result<String, UpdateError> {
    let mut line = Vec::new();
    from.take(LINE_MAX).read_until(b'\n', &mut line)?;
    let text = String::from_utf8(line).map_err(|_| UpdateError::NotAnUpdate)?;
    if text.ends_with('\n') { Ok(text) } else { Err(UpdateError::NotAnUpdate) }
}

/// Reads the blocks of a slot or a kernel. Zeros fill the last one.
///
/// # Errors
/// If reading fails, or `each` does.
pub fn for_each_block(from: &mut impl Read, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    loop {
        let mut block = Vec::with_capacity(BLOCK);
        if from.by_ref().take(BLOCK as u64).read_to_end(&mut block)? == 0 {
            return Ok(());
        }
        block.resize(BLOCK, 0);
        each(&block)?;
    }
}

/// Writes a bundle up to the end of the index.
///
/// # Errors
/// If writing fails.
pub fn write_head(to: &mut impl Write, signed: &SignedHeader, index: &[u8]) -> io::Result<()> {
    let signature = signed.signature.split_once('\n').map_or("", |(_, rest)| rest);
    for part in [FORMAT, COMMENT, signature, &signed.text] {
        to.write_all(part.as_bytes())?;
    }
    to.write_all(index)
}

impl Header {
    /// The trusted comment for the signature.
    #[must_use]
    pub fn comment(&self) -> String {
        let list = |names: &BTreeSet<String>| names.iter().cloned().collect::<Vec<_>>().join(",");
        let components = self.components.as_ref().map(|names| format!(" {COMPONENTS}{}", list(names)));
        format!("update {} {}{}", self.role, self.version, components.unwrap_or_default())
    }

    /// Blocks of the slot. Those of the kernel follow.
    #[must_use]
    pub fn slot_blocks(&self) -> u64 {
        self.slot.div_ceil(BLOCK as u64)
    }

    #[must_use]
    pub fn blocks(&self) -> u64 {
        self.slot_blocks().saturating_add(self.kernel.div_ceil(BLOCK as u64))
    }

    /// Reads the digests of all blocks, and checks them.
    ///
    /// # Errors
    /// If the index is truncated or altered.
    pub fn read_index(&self, from: &mut impl Read) -> Result<Vec<Digest>, UpdateError> {
        let mut bytes = Vec::new();
        from.take(self.blocks().saturating_mul(DIGEST as u64)).read_to_end(&mut bytes)?;
        if Digest::of(&bytes) != self.index {
            return Err(UpdateError::Index);
        }
        let digests = bytes.chunks_exact(DIGEST).filter_map(|digest| digest.try_into().ok());
        Ok(digests.map(Digest::from_bytes).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(index: &[u8]) -> Header {
        Header {
            role: "worker".to_owned(),
            version: "1.0+ab".to_owned(),
            arch: x86_64(),
            components: None,
            generation: 1_766_406_115,
            expires: "2027-01-01T00:00:00Z".parse().unwrap(),
            kubernetes: Some("1.36.8".to_owned()),
            etcd: None,
            root: Digest::of(b"root"),
            slot: 2 * BLOCK as u64,
            kernel: 5000,
            is_signed: false,
            index: Digest::of(index),
        }
    }

    fn bundle(index: &[u8]) -> Vec<u8> {
        let text = format!("{}\n", serde_json::to_string(&header(index)).unwrap());
        let signature = "untrusted comment: signed by slipway\nA\ntrusted comment: x\nB\n".to_owned();
        let mut written = Vec::new();
        write_head(&mut written, &SignedHeader { signature, text }, index).unwrap();
        written
    }

    fn read(mut bundle: &[u8]) -> Result<(Header, Vec<Digest>), UpdateError> {
        let signed = SignedHeader::read(&mut bundle)?;
        assert_eq!(signed.signature.lines().count(), 4);
        let header = signed.parse()?;
        let index = header.read_index(&mut bundle)?;
        Ok((header, index))
    }

    #[test]
    fn an_update_reads_back() {
        let index: Vec<u8> = (0..4 * DIGEST as u8).collect();
        let (found, digests) = read(&bundle(&index)).unwrap();
        assert_eq!((found.slot_blocks(), found.blocks(), digests.len()), (2, 4, 4));
        assert_eq!(found, header(&index));
        assert_eq!(digests[1].as_bytes()[0], 32);
    }

    #[test]
    fn architecture_and_components_read_back() {
        for (arch, components) in
            [(X86_64, None), (X86_64, Some(vec![])), ("aarch64", Some(vec!["a", "b-c"]))]
        {
            let components = components.map(|names| names.into_iter().map(str::to_owned).collect());
            let header = Header { arch: arch.to_owned(), components, ..header(b"") };
            let signature = format!("{COMMENT}A\ntrusted comment: {}\nB\n", header.comment());
            let signed = SignedHeader { signature, text: serde_json::to_string(&header).unwrap() };
            assert_eq!(signed.parse().unwrap(), header);
        }
    }

    #[test]
    fn the_json_for_x86_64_has_only_fields_that_the_first_release_knows() {
        let header = Header { components: Some(["a".to_owned()].into()), ..header(b"") };
        let json = serde_json::to_value(header).unwrap();
        let known = "role version generation expires kubernetes etcd root slot kernel is-signed index";
        for field in json.as_object().unwrap().keys() {
            assert!(known.split(' ').any(|name| name == field), "{field}");
        }
    }

    #[test]
    fn truncated_and_altered_updates_are_refused() {
        let good = bundle(&[7; 4 * DIGEST]);
        for length in 0..good.len() {
            assert!(read(&good[..length]).is_err(), "{length} bytes");
        }
        let mut altered = good.clone();
        *altered.last_mut().unwrap() ^= 1;
        assert!(matches!(read(&altered), Err(UpdateError::Index)));
        let comment = String::from_utf8(good[..60].to_vec()).unwrap().replace("signed by", "Signed by");
        assert!(matches!(read(comment.as_bytes()), Err(UpdateError::NotAnUpdate)));
    }

    #[test]
    fn the_last_block_is_filled_with_zeros() {
        let mut blocks = Vec::new();
        let gather = |block: &[u8]| {
            blocks.push(block.to_vec());
            Ok(())
        };
        for_each_block(&mut &[1; BLOCK + 1][..], gather).unwrap();
        assert_eq!((blocks.len(), blocks[1][0], blocks[1][1], blocks[1].len()), (2, 1, 0, BLOCK));
    }
}
