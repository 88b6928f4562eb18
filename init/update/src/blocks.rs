//! Puts an update together from blocks that the machine has, and those that it gets.

use std::collections::HashMap;
use std::io::{self, Read, Seek, SeekFrom};

use image_format::Digest;
use image_format::update::{BLOCK, for_each_block};
use node_api::reply::{BlockRange, MissingBlocks};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The slot for updates has the block at its place, from an interrupted or older upgrade.
    InPlace,
    /// At this block of the running slot.
    Slot(u64),
    /// At this block of the running kernel.
    Kernel(u64),
    Missing,
}

/// Where each block of an update comes from.
#[derive(Debug)]
pub(super) struct Plan {
    blocks: Vec<(Digest, Source)>,
}

impl Plan {
    /// `index` has the digests of the slot's blocks and then of the kernel's.
    pub(super) fn new(
        index: Vec<Digest>,
        slot_blocks: u64,
        mut running: impl Read,
        mut kernel: &[u8],
        other: impl Read,
    ) -> io::Result<Self> {
        let mut known = HashMap::new();
        digests(&mut running, |at, digest| {
            known.entry(digest).or_insert(Source::Slot(at));
        })?;
        digests(&mut kernel, |at, digest| {
            known.entry(digest).or_insert(Source::Kernel(at));
        })?;
        let mut in_place = Vec::new();
        let length = slot_blocks.saturating_mul(BLOCK as u64);
        digests(&mut other.take(length), |_, digest| in_place.push(digest))?;
        let mut in_place = in_place.into_iter().map(Some).chain(std::iter::repeat(None));
        let blocks = index.into_iter().map(|digest| {
            let source = match in_place.next().flatten() {
                Some(found) if found == digest => Source::InPlace,
                _ => known.get(&digest).copied().unwrap_or(Source::Missing),
            };
            (digest, source)
        });
        Ok(Self { blocks: blocks.collect() })
    }

    pub(super) fn missing(&self) -> MissingBlocks {
        let mut ranges: Vec<BlockRange> = Vec::new();
        let missing = (0..).zip(&self.blocks).filter(|(_, (_, source))| *source == Source::Missing);
        for (number, _) in missing {
            match ranges.last_mut() {
                Some(range) if range.first.saturating_add(range.count) == number => {
                    range.count = range.count.saturating_add(1);
                }
                _ => ranges.push(BlockRange { first: number, count: 1 }),
            }
        }
        MissingBlocks { ranges }
    }
}

/// Calls `found` with the number and digest of each block.
fn digests(from: &mut impl Read, mut found: impl FnMut(u64, Digest)) -> io::Result<()> {
    let mut numbers = 0..;
    for_each_block(from, |block| {
        numbers.next().into_iter().for_each(|number| found(number, Digest::of(block)));
        Ok(())
    })
}

/// The contents of an update: the slot's blocks, then the kernel's. Each block is checked.
pub(super) struct Contents<'a, S, R> {
    pub(super) plan: &'a Plan,
    pub(super) running: S,
    pub(super) kernel: &'a [u8],
    pub(super) other: S,
    /// The missing blocks.
    pub(super) received: R,
    number: usize,
    block: Vec<u8>,
}

impl<'a, S: Read + Seek, R: Read> Contents<'a, S, R> {
    pub(super) fn new(plan: &'a Plan, running: S, kernel: &'a [u8], other: S, received: R) -> Self {
        Self { plan, running, kernel, other, received, number: 0, block: Vec::new() }
    }

    fn next_block(&mut self) -> io::Result<()> {
        let Some((digest, source)) = self.plan.blocks.get(self.number) else { return Ok(()) };
        let mut block = vec![0; BLOCK];
        let offset = |number: u64| number.saturating_mul(BLOCK as u64);
        match source {
            Source::Missing => self.received.read_exact(&mut block)?,
            Source::InPlace => {
                self.other.seek(SeekFrom::Start(offset(self.number as u64)))?;
                self.other.read_exact(&mut block)?;
            }
            Source::Slot(number) => {
                self.running.seek(SeekFrom::Start(offset(*number)))?;
                self.running.read_exact(&mut block)?;
            }
            Source::Kernel(number) => {
                let start = usize::try_from(offset(*number)).map_err(io::Error::other)?;
                let rest = self.kernel.get(start..).unwrap_or_default();
                block.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
            }
        }
        if Digest::of(&block) != *digest {
            return Err(io::Error::other(format!("block {} is damaged", self.number)));
        }
        self.number = self.number.saturating_add(1);
        self.block = block;
        Ok(())
    }
}

impl<S: Read + Seek, R: Read> Read for Contents<'_, S, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.is_empty() {
            self.next_block()?;
        }
        let length = self.block.len().min(buffer.len());
        let part: Vec<u8> = self.block.drain(..length).collect();
        buffer.iter_mut().zip(&part).for_each(|(to, from)| *to = *from);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn blocks(numbers: &[u8]) -> Vec<u8> {
        numbers.iter().flat_map(|number| [*number; BLOCK]).collect()
    }

    fn index(contents: &[u8]) -> Vec<Digest> {
        contents.chunks(BLOCK).map(Digest::of).collect()
    }

    #[test]
    fn only_blocks_that_the_machine_lacks_are_sent() {
        let (running, other) = (blocks(&[1, 2, 3, 4]), blocks(&[9, 7, 0, 0, 0, 0]));
        // The kernel's last block is short.
        let kernel = [blocks(&[5]), vec![6; 10]].concat();
        let padded = [vec![6; 10], vec![0; BLOCK - 10]].concat();
        // Moved, in place, new, new, unchanged; then the kernel.
        let update = [blocks(&[4, 7, 10, 11, 2]), blocks(&[5, 12]), padded].concat();
        let plan = Plan::new(index(&update), 5, &running[..], &kernel, &other[..]).unwrap();
        let missing = plan.missing();
        assert_eq!(missing.ranges, [BlockRange { first: 2, count: 2 }, BlockRange { first: 6, count: 1 }]);

        let received = blocks(&[10, 11, 12]);
        let read = |received: &[u8]| {
            let (running, other) = (Cursor::new(&running), Cursor::new(&other));
            let mut found = Vec::new();
            Contents::new(&plan, running, &kernel, other, received).read_to_end(&mut found).map(|_| found)
        };
        assert!(read(&received).unwrap() == update);
        assert!(read(&received[..9000]).is_err(), "truncated");
        let mut altered = received;
        altered[5000] ^= 1;
        assert!(read(&altered).unwrap_err().to_string().contains("block 3 is damaged"));
    }
}
