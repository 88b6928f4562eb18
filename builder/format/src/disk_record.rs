//! The place of what a machine needs before it can read STATE: wrapped keys, and the members of its mirror.
//!
//! Two copies lie before the first partition, because not every disk has META. Each is a magic word, a length, a SHA-256
//! and JSON. The first whole copy counts.

use std::io::{self, Read, Seek, SeekFrom};

use sha2::{Digest as _, Sha256};

pub const PLACES: [u64; 2] = [640 << 10, 768 << 10];
pub const COPY_BYTES: usize = 128 << 10;
/// The record of a disk with the second layout is in this field, so that 0.3.0 refuses the disk.
pub const SECOND_LAYOUT: &str = "layout-2";
const MAGIC: &[u8; 16] = b"slipway record 1";

/// # Errors
/// If the document is too large.
pub fn encode(document: &[u8]) -> io::Result<Vec<u8>> {
    let length = (document.len() as u64).to_le_bytes();
    let mut copy = [&MAGIC[..], &length, &Sha256::digest(document), document].concat();
    if copy.len() > COPY_BYTES {
        return Err(io::Error::other(format!("the disk's record has more than {COPY_BYTES} bytes")));
    }
    copy.resize(COPY_BYTES, 0);
    Ok(copy)
}

/// Returns the place of the copy that counts, and its document.
///
/// # Errors
/// If a copy is unreadable, and the other one is not whole.
pub fn read(disk: &mut (impl Read + Seek)) -> io::Result<Option<(u64, Vec<u8>)>> {
    read_at(disk, PLACES)
}

/// The same for two copies at other places.
///
/// # Errors
/// As for [`read`].
pub fn read_at(disk: &mut (impl Read + Seek), places: [u64; 2]) -> io::Result<Option<(u64, Vec<u8>)>> {
    let mut outcome = Ok(None);
    for place in places {
        let mut copy = vec![0; COPY_BYTES];
        if let Err(error) = disk.seek(SeekFrom::Start(place)).and_then(|_| disk.read_exact(&mut copy)) {
            outcome = Err(error);
        } else if let Some(document) = decode(&copy) {
            return Ok(Some((place, document.to_vec())));
        }
    }
    outcome
}

fn decode(copy: &[u8]) -> Option<&[u8]> {
    let (length, rest) = copy.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (digest, rest) = rest.split_at_checked(32)?;
    let document = rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
    (Sha256::digest(document)[..] == *digest).then_some(document)
}
