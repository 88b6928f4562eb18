//! Power cuts for tests: records a disk's writes and tries the states in which a power cut can leave the disk.
#![allow(clippy::unwrap_used, clippy::panic, reason = "only tests use this crate")]

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

use image_format::Digest;
use image_format::verity::{BLOCK_LEN, TreeWriter};
use node_common::disks::{Disk, write_at};

/// A disk writes whole sectors. Larger pieces are enough for long writes, and much faster to test.
const SECTOR: usize = 512;
const PIECE: usize = 64 << 10;
/// Places between two flushes at which subsets of the writes are split.
const CUTS: usize = 16;
/// Pseudo-random subsets of the writes between two flushes.
const RANDOM: usize = 64;

#[derive(Debug, Clone)]
pub enum Op {
    Write {
        volume: u64,
        at: u64,
        bytes: Vec<u8>,
    },
    /// Flushes the writes to one volume: a partition or the disk.
    Sync {
        volume: u64,
    },
}

/// A disk or partition that records its writes.
#[derive(Debug)]
pub struct Recorder {
    disk: Rc<File>,
    log: Rc<RefCell<Vec<Op>>>,
    /// First byte on the disk; also identifies the volume.
    start: u64,
    length: u64,
    position: u64,
    /// A byte that the disk stores wrongly.
    defect: Rc<Cell<Option<u64>>>,
}

impl Recorder {
    pub fn new(disk: File) -> Self {
        let length = disk.metadata().unwrap().len();
        Self { disk: Rc::new(disk), log: Rc::default(), start: 0, length, position: 0, defect: Rc::default() }
    }

    pub fn partition(&self, start: u64, length: u64) -> Self {
        let (disk, log, defect) = (Rc::clone(&self.disk), Rc::clone(&self.log), Rc::clone(&self.defect));
        Self { disk, log, start, length, position: 0, defect }
    }

    /// Makes the disk defective at a byte.
    pub fn damage(&self, at: u64) {
        self.defect.set(Some(at));
    }

    pub fn log(&self) -> Vec<Op> {
        self.log.borrow().clone()
    }
}

impl Read for Recorder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let rest = usize::try_from(self.length.saturating_sub(self.position)).unwrap();
        let length = buffer.len().min(rest);
        let read = self.disk.read_at(&mut buffer[..length], self.start + self.position)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for Recorder {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = match to {
            SeekFrom::Start(position) => position,
            SeekFrom::End(offset) => self.length.checked_add_signed(offset).unwrap(),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset).unwrap(),
        };
        Ok(self.position)
    }
}

impl Write for Recorder {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (begin, end) = (self.start + self.position, self.start + self.position + bytes.len() as u64);
        if end > self.start + self.length {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.disk.write_all_at(bytes, begin)?;
        if let Some(at) = self.defect.get().filter(|at| (begin..end).contains(at)) {
            self.disk.write_all_at(&[!bytes[usize::try_from(at - begin).unwrap()]], at)?;
        }
        let size = if bytes.len() > PIECE { PIECE } else { SECTOR };
        for at in (begin / size as u64 * size as u64..end).step_by(size) {
            let mut piece = vec![0; size];
            self.disk.read_exact_at(&mut piece, at)?;
            self.log.borrow_mut().push(Op::Write { volume: self.start, at, bytes: piece });
        }
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Disk for Recorder {
    fn sync(&mut self) -> io::Result<()> {
        self.log.borrow_mut().push(Op::Sync { volume: self.start });
        Ok(())
    }
}

type Judge<'a> = &'a dyn Fn(&mut File) -> Result<(), String>;

/// Tries power cuts during `log` on a disk like `start`, and checks that no flush is superfluous: without it, a power cut
/// must do damage.
pub fn check(name: &str, log: &[Op], start: &dyn Fn() -> File, judge: Judge<'_>) {
    let log = &without_repetitions(log, start());
    let tried = survives(name, log, start, judge);
    let is_sync = |op: &Op| matches!(op, Op::Sync { .. });
    let flushes: Vec<usize> = (0..log.len()).filter(|at| is_sync(&log[*at])).collect();
    for (number, at) in flushes.iter().enumerate() {
        let without = [&log[..*at], &log[at + 1..]].concat();
        assert!(
            try_reorderings(&without, start, judge).is_err(),
            "{name}: flush {number} is not tested or not needed"
        );
    }
    let flushes = flushes.len();
    let _ = writeln!(
        io::stdout(),
        "\n{name}: {tried} power cuts survived; each of the {flushes} flushes is needed"
    );
}

/// Only tries the power cuts. Returns their number.
pub fn survives(name: &str, log: &[Op], start: &dyn Fn() -> File, judge: Judge<'_>) -> usize {
    let log = &without_repetitions(log, start());
    let tried =
        try_prefixes(log, start, judge).and_then(|tried| Ok(tried + try_reorderings(log, start, judge)?));
    tried.unwrap_or_else(|problem| panic!("{name}: {problem}"))
}

/// Leaves out the writes that change nothing, whatever else is lost: most clear an area that is zero.
fn without_repetitions(log: &[Op], mut disk: File) -> Vec<Op> {
    let mut pending: Vec<(u64, Range<u64>)> = Vec::new();
    let mut changes = Vec::new();
    for op in log {
        match op {
            Op::Write { volume, at, bytes } => {
                let mut before = vec![0; bytes.len()];
                disk.read_exact_at(&mut before, *at).unwrap();
                let end = at + bytes.len() as u64;
                if before == *bytes && !pending.iter().any(|(_, other)| other.start < end && *at < other.end)
                {
                    continue;
                }
                write_at(&mut disk, *at, bytes).unwrap();
                pending.push((*volume, *at..end));
            }
            Op::Sync { volume } => pending.retain(|(of, _)| of != volume),
        }
        changes.push(op.clone());
    }
    changes
}

/// Cuts the power after every write.
fn try_prefixes(log: &[Op], start: &dyn Fn() -> File, judge: Judge<'_>) -> Result<usize, String> {
    let mut tried = 0;
    let mut disk = start();
    for (number, op) in log.iter().enumerate() {
        if let Op::Write { at, bytes, .. } = op {
            write_at(&mut disk, *at, bytes).unwrap();
            judge(&mut disk).map_err(|problem| format!("after write {number}: {problem}"))?;
            tried += 1;
        }
    }
    Ok(tried)
}

/// Loses some of the writes that are not flushed, in several combinations.
fn try_reorderings(log: &[Op], start: &dyn Fn() -> File, judge: Judge<'_>) -> Result<usize, String> {
    let mut tried = 0;
    let mut disk = start();
    let mut pending: Vec<(u64, u64, &[u8])> = Vec::new();
    for (number, op) in log.iter().enumerate() {
        match op {
            Op::Write { volume, at, bytes } => pending.push((*volume, *at, bytes)),
            Op::Sync { volume } => {
                tried += try_subsets(&mut disk, &pending, judge)
                    .map_err(|problem| format!("reordered before flush {number}: {problem}"))?;
                for (_, at, bytes) in pending.iter().filter(|(of, ..)| of == volume) {
                    write_at(&mut disk, *at, bytes).unwrap();
                }
                pending.retain(|(of, ..)| of != volume);
            }
        }
    }
    Ok(tried + try_subsets(&mut disk, &pending, judge).map_err(|problem| format!("at the end: {problem}"))?)
}

fn try_subsets(disk: &mut File, pending: &[(u64, u64, &[u8])], judge: Judge<'_>) -> Result<usize, String> {
    let subsets = subsets(pending.len());
    for kept in &subsets {
        let mut undo = Vec::new();
        for ((_, at, bytes), _) in pending.iter().zip(kept).filter(|(_, kept)| **kept) {
            let mut before = vec![0; bytes.len()];
            disk.read_exact_at(&mut before, *at).unwrap();
            undo.push((*at, before));
            write_at(disk, *at, bytes).unwrap();
        }
        let outcome = judge(disk);
        undo.iter().rev().for_each(|(at, before)| write_at(disk, *at, before).unwrap());
        outcome?;
    }
    Ok(subsets.len())
}

/// Says for each of `count` writes whether it is kept: beginnings, ends, single writes and pseudo-random choices.
fn subsets(count: usize) -> Vec<Vec<bool>> {
    let mut subsets = Vec::new();
    for cut in (0..=count).step_by((count / CUTS).max(1)) {
        subsets.push((0..count).map(|i| i < cut).collect());
        subsets.push((0..count).map(|i| i >= cut).collect());
        subsets.push((0..count).map(|i| i == cut).collect());
    }
    let mut state = 1_u64;
    for _ in 0..RANDOM {
        // The constants of Knuth's linear congruential generator; its upper bits are the good ones.
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state >> 63 == 0
        };
        subsets.push((0..count).map(|_| next()).collect());
    }
    subsets
}

/// An image that begins like erofs, with its hash tree, and its root hash. `seed` distinguishes images.
pub fn slot(blocks: u32, seed: u8) -> (Vec<u8>, Digest) {
    let length = blocks as usize * BLOCK_LEN;
    let mut image: Vec<u8> = (0..length).map(|at| (at / 77) as u8 ^ seed).collect();
    image[1024..1152].fill(0);
    image[1024..1028].copy_from_slice(&0xE0F5_E1E2_u32.to_le_bytes());
    image[1024 + 12] = 12;
    image[1024 + 36..1024 + 40].copy_from_slice(&blocks.to_le_bytes());
    let mut writer = TreeWriter::new(b"salt");
    writer.write_all(&image).unwrap();
    let tree = writer.finish([1; 16]).unwrap();
    tree.write_to(&mut image).unwrap();
    (image, tree.root)
}
