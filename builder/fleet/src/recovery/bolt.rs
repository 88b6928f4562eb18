//! Reads the keys of a snapshot of etcd: a bbolt file whose bucket `key` has a protobuf message for each revision.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, Result, bail, ensure};

const MAGIC: usize = 0xED0C_DAED;
/// Of a page, an element of a page, and a bucket.
const HEADER: usize = 16;
const BRANCH: usize = 1;
const LEAF: usize = 2;
/// A revision that deletes its key has one more byte.
const REVISION_BYTES: usize = 17;
/// A leaf has a few values of at most some MiB.
const PAGE_BYTES_MAX: usize = 256 << 20;

/// Calls `each` with the key and value of each revision, oldest first. A deletion has no value.
pub(super) fn revisions(file: &File, mut each: impl FnMut(&[u8], Option<&[u8]>) -> Result<()>) -> Result<()> {
    let mut meta = [0; 48];
    file.read_exact_at(&mut meta, 0)?;
    ensure!(number(&meta, 16, 4)? == MAGIC, "it is no database of etcd");
    let mut pages =
        Pages { file, size: number(&meta, 24, 4)?.max(HEADER), unread: file.metadata()?.len().try_into()? };
    let mut bucket = None;
    pages.walk(&meta[32..], |name, value| {
        bucket = bucket.take().or_else(|| (name == b"key").then(|| value.to_vec()));
        Ok(())
    })?;
    pages.walk(&bucket.context("it has no keys")?, |revision, message| {
        // An earlier restore has raised the revision with an empty entry.
        if message.is_empty() {
            return Ok(());
        }
        let value = (revision.len() == REVISION_BYTES).then(|| field(message, &[5]).unwrap_or_default());
        each(field(message, &[1]).context("a revision has no key")?, value)
    })
}

struct Pages<'a> {
    file: &'a File,
    size: usize,
    /// No page is read twice, so this limit ends a loop in a damaged file.
    unread: usize,
}

impl Pages<'_> {
    fn walk(&mut self, bucket: &[u8], mut each: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<()> {
        let root = number(bucket, 0, 8)?;
        // A small bucket contains its only page.
        let mut page =
            if root == 0 { bucket.get(HEADER..).unwrap_or_default().to_vec() } else { self.read(root)? };
        let mut waiting = Vec::new();
        loop {
            let elements = (1..=number(&page, 10, 2)?).map(|index| index * HEADER);
            match number(&page, 8, 2)? {
                BRANCH => waiting
                    .extend(elements.rev().map(|at| number(&page, at + 8, 8)).collect::<Result<Vec<_>>>()?),
                LEAF => {
                    for at in elements {
                        let start = at + number(&page, at + 4, 4)?;
                        let key = part(&page, start, number(&page, at + 8, 4)?)?;
                        each(key, part(&page, start + key.len(), number(&page, at + 12, 4)?)?)?;
                    }
                }
                other => bail!("a page has the unknown type {other}"),
            }
            let Some(next) = waiting.pop() else { return Ok(()) };
            page = self.read(next)?;
        }
    }

    fn read(&mut self, id: usize) -> Result<Vec<u8>> {
        let (at, mut page) = (id.saturating_mul(self.size) as u64, vec![0; HEADER]);
        self.file.read_exact_at(&mut page, at)?;
        let length = (number(&page, 12, 4)? + 1).saturating_mul(self.size);
        ensure!(length <= self.unread.min(PAGE_BYTES_MAX), "its pages are damaged");
        self.unread -= length;
        page.resize(length, 0);
        self.file.read_exact_at(&mut page, at)?;
        Ok(page)
    }
}

fn part(bytes: &[u8], at: usize, length: usize) -> Result<&[u8]> {
    bytes.get(at..at + length).context("a page ends too early")
}

/// Little-endian.
fn number(bytes: &[u8], at: usize, length: usize) -> Result<usize> {
    Ok(part(bytes, at, length)?.iter().rfold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// The first field of a protobuf message with this path of field numbers. An integer stays encoded.
pub(super) fn field<'a>(message: &'a [u8], path: &[u64]) -> Option<&'a [u8]> {
    path.iter().try_fold(message, |mut rest, wanted| {
        loop {
            let (tag, after) = varint(rest)?;
            let (length, body) = varint(after)?;
            let value;
            (value, rest) = match tag & 7 {
                0 => (after, body),
                2 => body.split_at_checked(length.try_into().ok()?)?,
                _ => return None,
            };
            if tag >> 3 == *wanted {
                return Some(value);
            }
        }
    })
}

pub(super) fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (own, rest) = bytes.split_at(bytes.iter().take(10).position(|byte| *byte < 0x80)? + 1);
    Some((own.iter().rfold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f)), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 128;

    fn page(kind: u8, count: u8, rest: &[u8]) -> Vec<u8> {
        let mut page = [&[0; 8][..], &[kind, 0, count, 0, 0, 0, 0, 0], rest].concat();
        page.resize(PAGE, 0);
        page
    }

    fn words(words: &[usize]) -> Vec<u8> {
        words.iter().flat_map(|word| u32::try_from(*word).unwrap().to_le_bytes()).collect()
    }

    /// A key is written and deleted. Booted tests read the files of the real etcd.
    fn database(last_page: usize) -> Vec<u8> {
        let leaf = |key: &[u8], value: &[u8]| {
            page(2, 1, &[&words(&[0, 16, key.len(), value.len()]), key, value].concat())
        };
        [
            page(4, 0, &words(&[MAGIC, 2, PAGE, 0, 1])),
            leaf(b"key", &words(&[2, 0, 0, 0])),
            page(1, 2, &words(&[0, 0, 3, 0, 0, 0, last_page, 0])),
            leaf(&[0; 17], b"\x0a\x01k\x10\x81\x01\x2a\x01v"),
            leaf(&[0; 18], b"\x0a\x01k"),
            leaf(&[0; 17], b""),
        ]
        .concat()
    }

    fn read(bytes: &[u8]) -> Result<Vec<u8>> {
        let (file, mut seen) = (tempfile::tempfile()?, Vec::new());
        file.write_all_at(bytes, 0)?;
        revisions(&file, |key, value| {
            seen.extend([key, value.unwrap_or(b"-")].concat());
            Ok(())
        })?;
        Ok(seen)
    }

    #[test]
    fn the_empty_revision_of_an_earlier_restore_is_skipped() {
        assert_eq!(read(&database(5)).unwrap(), b"kv");
    }

    #[test]
    fn revisions_come_in_order_and_damage_causes_no_panic_or_loop() {
        assert_eq!(read(&database(4)).unwrap(), b"kvk-");
        assert_eq!(read(&database(2)).unwrap_err().to_string(), "its pages are damaged");
        let mut random = fastrand::Rng::with_seed(1);
        let refused = (0..3000).filter(|_| {
            let mut bytes = database(4);
            (0..3).for_each(|_| bytes[random.usize(..5 * PAGE)] = random.u8(..));
            read(&bytes).is_err()
        });
        assert!(refused.count() > 500);
    }
}
