//! Reads the superblock of a member of md's RAID 1: `struct mdp_superblock_1` of the kernel's `md_p.h`.

use crate::Guid;
use crate::content::RAID;

/// The place of a superblock of version 1.2 in its partition, and its largest size.
pub(super) const AT: u64 = 4096;
pub(super) const BYTES: usize = 4096;
/// `MD_FEATURE_RECOVERY_OFFSET`
const IS_RECOVERING: u32 = 2;
const CHECKSUM_AT: usize = 216;
const ROLES_AT: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Superblock {
    pub(super) uuid: Guid,
    pub(super) events: u64,
    /// 0 or 1. `None` for a member that lacks data.
    pub(super) role: Option<usize>,
    /// The array had no second member at this event.
    pub(super) is_alone: bool,
    /// Of the array's data in the partition, in bytes.
    pub(super) start: u64,
    pub(super) length: u64,
}

impl Superblock {
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let u32_at = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let u64_at = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let end = usize::try_from(u32_at(220)?).ok()?.checked_mul(2)?.checked_add(ROLES_AT)?;
        let used = bytes.get(..end).filter(|_| bytes.starts_with(RAID) && end <= BYTES)?;
        if (u32_at(4)?, u32_at(CHECKSUM_AT)?) != (1, checksum(used)) {
            return None;
        }
        let roles =
            used.get(ROLES_AT..)?.as_chunks().0.iter().map(|role| usize::from(u16::from_le_bytes(*role)));
        let own = roles.clone().nth(usize::try_from(u32_at(160)?).ok()?)?;
        Some(Self {
            uuid: *bytes.get(16..)?.first_chunk()?,
            events: u64_at(200)?,
            role: (own < 2 && u32_at(8)? & IS_RECOVERING == 0).then_some(own),
            is_alone: roles.filter(|role| *role < 2).count() < 2,
            start: u64_at(128)?.checked_mul(512)?,
            length: u64_at(80)?.checked_mul(512)?,
        })
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    let word = |chunk: &[u8]| chunk.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let words = bytes.chunks(4).enumerate().filter(|(index, _)| *index != CHECKSUM_AT / 4);
    let sum: u64 = words.map(|(_, chunk)| word(chunk)).sum();
    (sum as u32).wrapping_add((sum >> 32) as u32)
}
